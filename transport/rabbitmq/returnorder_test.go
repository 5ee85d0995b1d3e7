package rabbitmq_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/rabbitmq"
)

func TestRedeliveryBehindLaterMessagesIsReported(t *testing.T) {
	t.Parallel()
	for _, windows := range [][]int{{6, 2, 8}, {2, 6, 8}} {
		tr, group := open(t, rabbitmq.Config{}), newName()
		src := transport.Source{Group: group, Topics: []string{"a"}, Ordered: true}
		must(t, tr.Declare(t.Context(), src))
		for i := range 8 {
			stored(t, tr.Send(t.Context(), []*transport.Message{message("a", strconv.Itoa(i))}))
		}
		var got []string
		for _, src.Window = range windows {
			c := receive(t, tr, src)
			got = nil
			for range src.Window {
				got = append(got, string(c.next().Message().Body))
			}
			c.stop()
		}
		risks := strings.Join(tr.Audit(t.Context()).Risks, "\n")
		if strings.Contains(risks, "behind later ones") == slices.IsSorted(got) {
			t.Errorf("with the windows %v, the order is %v, and the risks are %q", windows, got, risks)
		}
	}
}

func TestDefaultOrderReportsOnlyMovedMessagesWithAKey(t *testing.T) {
	t.Parallel()
	for _, key := range []string{"", "k"} {
		tr := open(t, rabbitmq.Config{})
		src := transport.Source{Group: newName(), Topics: []string{"a"}, MayOrder: true}
		must(t, tr.Declare(t.Context(), src))
		for i := range 8 {
			m := message("a", strconv.Itoa(i))
			m.Headers[transport.HeaderSentTime] = "2026-01-01T00:00:00Z"
			if key != "" {
				m.Headers[transport.HeaderKey] = key
			}
			stored(t, tr.Send(t.Context(), []*transport.Message{m}))
		}
		var got []string
		for _, src.Window = range []int{6, 2, 8} {
			c := receive(t, tr, src)
			got = nil
			for range src.Window {
				got = append(got, string(c.next().Message().Body))
			}
			c.stop()
		}
		risks := strings.Join(tr.Audit(t.Context()).Risks, "\n")
		if want := key != "" && !slices.IsSorted(got); strings.Contains(risks, "behind later ones") != want {
			t.Errorf("with the key %q, the order is %v, and the risks are %q", key, got, risks)
		}
	}
}

// The bodies grow, so the window would shrink again while the messages of the first one return.
func TestShrinkingWindowKeepsTheOrder(t *testing.T) {
	t.Parallel()
	const count, smallest = 100, 1000
	tr := open(t, rabbitmq.Config{WindowBytes: 20 * smallest})
	src := transport.Source{Group: newName(), Topics: []string{"a"}, Ordered: true, Window: count}
	must(t, tr.Declare(t.Context(), src))
	for i := range count {
		stored(t, tr.Send(t.Context(), []*transport.Message{message("a", strings.Repeat("x", smallest+20*i))}))
	}
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var sizes []int
	for ctx.Err() == nil {
		err := tr.Receive(ctx, src, func(_ context.Context, batch []transport.Delivery) {
			for _, d := range batch {
				if size := len(d.Message().Body); !slices.Contains(sizes, size) {
					sizes = append(sizes, size)
				}
				must(t, d.Ack())
			}
			if len(sizes) == count {
				stop()
			}
		})
		if !errors.Is(err, transport.ErrUnavailable) {
			must(t, err)
		}
	}
	if !slices.IsSorted(sizes) {
		t.Errorf("the bodies have arrived with the sizes %v", sizes)
	}
}

// Two plain consumers take the messages in turn, and return their shares one after the other.
func TestElectedReceiverSortsReturnedMessages(t *testing.T) {
	t.Parallel()
	const count = 40
	for name, prefetch := range map[string]int{"all fit the window": 0, "the window is too small": count * 3 / 4} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cfg := rabbitmq.Config{RefreshInterval: time.Second}
			cfg.AMQP.Consume.Qos.PrefetchCount = prefetch
			tr := open(t, cfg)
			src := transport.Source{Group: newName(), Topics: []string{"a"}, Window: count}
			if prefetch == 0 {
				src.Window = 4 // the receiver widens it
			}
			must(t, tr.Declare(t.Context(), src))
			var competing []*consumer
			for range 2 {
				competing = append(competing, receive(t, tr, transport.Source{Group: src.Group, Topics: src.Topics, Window: count}))
			}
			awaitConsumers := func(n int) {
				testwait.Eventually(t, "the queue has "+strconv.Itoa(n)+" consumers", func() (ok bool) {
					client(t).on(func(ch *amqp091.Channel) error {
						q, err := ch.QueueDeclarePassive(src.Group, true, false, false, false, nil)
						ok = q.Consumers == n
						return err
					})
					return ok
				})
			}
			awaitConsumers(2)
			for i := range count {
				m := message("a", strconv.Itoa(i))
				m.Headers[transport.HeaderKey] = strconv.Itoa(i % 3)
				m.Headers[transport.HeaderSentTime] = time.Now().UTC().Format(time.RFC3339Nano)
				m.Seq = int64(i + 1)
				stored(t, tr.Send(t.Context(), []*transport.Message{m}))
			}
			testwait.Eventually(t, "all are delivered", func() bool { return len(competing[0].got)+len(competing[1].got) == count })
			for i, c := range competing {
				c.stop()
				awaitConsumers(1 - i)
			}

			src.Ordered = true
			src.Elect = func(ctx context.Context, _ string, receive func(context.Context) error) error { return receive(ctx) }
			elected := receive(t, tr, src)
			byKey := map[string][]int{}
			for range count {
				m := elected.nextAcked()
				n, err := strconv.Atoi(string(m.Body))
				must(t, err)
				byKey[m.Headers[transport.HeaderKey]] = append(byKey[m.Headers[transport.HeaderKey]], n)
				if seq, ok := m.Headers["cap-seq"]; ok {
					t.Errorf("a handler would see cap-seq %s", seq)
				}
			}
			inOrder := slices.IsSorted(byKey["0"]) && slices.IsSorted(byKey["1"]) && slices.IsSorted(byKey["2"])
			risks := strings.Join(tr.Audit(t.Context()).Risks, "\n")
			if inOrder != (prefetch == 0) || strings.Contains(risks, "behind later ones") == inOrder {
				t.Errorf("the order is %v, and the risks are %q", byKey, risks)
			}
		})
	}
}

// A publisher keeps its id when it moves to empty tables, where the positions start again.
func TestElectedReceiverKeepsTheOrderOfTwoOutboxes(t *testing.T) {
	t.Parallel()
	positions := []int64{500, 501, 502, 1, 2, 3}
	for name, prefetch := range map[string]int{"all fit the window": 0, "the window is too small": 3} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cfg := rabbitmq.Config{RefreshInterval: time.Second}
			cfg.AMQP.Consume.Qos.PrefetchCount = prefetch
			tr := open(t, cfg)
			src := transport.Source{Group: newName(), Topics: []string{"a"}, Window: len(positions)}
			must(t, tr.Declare(t.Context(), src))
			begun := time.Now()
			for i, seq := range positions {
				m := message("a", strconv.Itoa(i))
				m.Headers[transport.HeaderKey] = "k"
				m.Headers[transport.HeaderSentTime] = begun.Add(time.Duration(i) * time.Millisecond).UTC().Format(time.RFC3339Nano)
				m.Seq = seq
				stored(t, tr.Send(t.Context(), []*transport.Message{m}))
			}
			var stopped []*consumer
			for range len(positions) / cmp.Or(prefetch, len(positions)) {
				c := receive(t, tr, src)
				for range cmp.Or(prefetch, len(positions)) {
					c.next()
				}
				stopped = append(stopped, c)
			}
			for _, c := range stopped {
				c.stop()
			}

			src.Ordered = true
			src.Elect = func(ctx context.Context, _ string, receive func(context.Context) error) error { return receive(ctx) }
			elected := receive(t, tr, src)
			var got []string
			for range positions {
				got = append(got, string(elected.nextAcked().Body))
			}
			if risks := strings.Join(tr.Audit(t.Context()).Risks, "\n"); !slices.IsSorted(got) || strings.Contains(risks, "behind later ones") {
				t.Errorf("the order is %v, and the risks are %q", got, risks)
			}
		})
	}
}

// The returned messages exceed WindowBytes. A smaller window would fetch them again, and could sort only a part.
func TestElectedReceiverShrinksItsWindowAfterTheSortedMessages(t *testing.T) {
	t.Parallel()
	const returned, fresh, size = 20, 5, 1000
	cfg := rabbitmq.Config{RefreshInterval: time.Second, WindowBytes: returned * size / 2}
	tr := open(t, cfg)
	src := transport.Source{Group: newName(), Topics: []string{"a"}, Window: 100}
	must(t, tr.Declare(t.Context(), src))
	send := func(seq int) { sendSized(t, tr, seq, size) }
	for seq := returned; seq > 0; seq-- { // the worst order that competing receivers can leave
		send(seq)
	}
	takeAndReturn(t, src.Group, returned)
	for i := range fresh {
		send(returned + 1 + i)
	}

	src.Ordered = true
	src.Elect = func(ctx context.Context, _ string, receive func(context.Context) error) error { return receive(ctx) }
	ctx, stop := context.WithTimeout(t.Context(), wait)
	defer stop()
	var got []int
	var publishing sync.WaitGroup
	err := tr.Receive(ctx, src, func(_ context.Context, batch []transport.Delivery) {
		for _, d := range batch {
			seq, err := strconv.Atoi(string(d.Message().Body))
			must(t, err)
			got = append(got, seq)
			must(t, d.Ack())
		}
		if len(got) >= returned+fresh { // only an arrival makes the window shrink
			next := len(got) + 1
			publishing.Go(func() { send(next) })
		}
	})
	publishing.Wait()
	if len(got) < returned || !slices.IsSorted(got) {
		t.Errorf("the first receiver has delivered %v, want at least %d messages in order", got, returned)
	}
	wantError(t, err, transport.ErrUnavailable, "resized")
}

// The backlog behind the returned messages exceeds the overdraft while those are being stored.
func TestElectedReceiverKeepsItsSortedMessagesBeforeABacklog(t *testing.T) {
	t.Parallel()
	const returned, fresh, size = 20, 60, 1000
	tr := open(t, rabbitmq.Config{RefreshInterval: time.Second, WindowBytes: returned * size / 2})
	src := transport.Source{Group: newName(), Topics: []string{"a"}, Window: 100}
	must(t, tr.Declare(t.Context(), src))
	for seq := returned; seq > 0; seq-- {
		sendSized(t, tr, seq, size)
	}
	takeAndReturn(t, src.Group, returned)
	for i := range fresh {
		sendSized(t, tr, returned+1+i, size)
	}

	src.Ordered = true
	src.Elect = func(ctx context.Context, _ string, receive func(context.Context) error) error { return receive(ctx) }
	ctx, stop := context.WithTimeout(t.Context(), wait)
	defer stop()
	var got []int
	storeTime := time.Second // of the first batch
	store := func(ctx context.Context, batch []transport.Delivery) {
		select {
		case <-ctx.Done():
			return
		case <-time.After(storeTime):
			storeTime = 0
		}
		for _, d := range batch {
			seq, err := strconv.Atoi(string(d.Message().Body))
			must(t, err)
			if !slices.Contains(got, seq) { // as an inbox does
				got = append(got, seq)
			}
			must(t, d.Ack())
		}
		if len(got) == returned+fresh {
			stop()
		}
	}
	wantError(t, tr.Receive(ctx, src, store), transport.ErrUnavailable, "resized")
	for ctx.Err() == nil {
		_ = tr.Receive(ctx, src, store) // the result shows a failure
	}
	if len(got) != returned+fresh || !slices.IsSorted(got) {
		t.Errorf("got %v, want %d messages in order", got, returned+fresh)
	}
}

// sendSized sends a message of one key, whose body is its seq.
func sendSized(t *testing.T, tr transport.Transport, seq, size int) {
	t.Helper()
	m := message("a", fmt.Sprintf("%0*d", size, seq))
	m.Headers[transport.HeaderKey] = "k"
	m.Seq = int64(seq)
	stored(t, tr.Send(t.Context(), []*transport.Message{m}))
}

// takeAndReturn consumes n messages, and returns them by closing the channel.
func takeAndReturn(t *testing.T, queue string, n int) {
	t.Helper()
	client(t).on(func(ch *amqp091.Channel) error {
		in, err := ch.Consume(queue, "", false, false, false, false, nil)
		for i := 0; err == nil && i < n; i++ {
			<-in
		}
		return err
	})
}

// A receiver has stopped before it stored anything, so the backlog that it had fetched counts as returned too.
func TestElectedReceiverKeepsItsSortedMessagesBeforeAReturnedBacklog(t *testing.T) {
	t.Parallel()
	const unsorted, backlog, size = 20, 60, 1000
	tr := open(t, rabbitmq.Config{RefreshInterval: time.Second, WindowBytes: unsorted * size / 2})
	src := transport.Source{Group: newName(), Topics: []string{"a"}, Window: 100}
	must(t, tr.Declare(t.Context(), src))
	for seq := unsorted; seq > 0; seq-- {
		sendSized(t, tr, seq, size)
	}
	for i := range backlog {
		sendSized(t, tr, unsorted+1+i, size)
	}
	takeAndReturn(t, src.Group, unsorted+backlog)

	src.Ordered = true
	src.Elect = func(ctx context.Context, _ string, receive func(context.Context) error) error { return receive(ctx) }
	ctx, stop := context.WithTimeout(t.Context(), wait)
	defer stop()
	var got []int
	store := func(_ context.Context, batch []transport.Delivery) {
		for _, d := range batch {
			seq, err := strconv.Atoi(string(d.Message().Body))
			must(t, err)
			if !slices.Contains(got, seq) { // as an inbox does
				got = append(got, seq)
			}
			must(t, d.Ack())
		}
		if len(got) == unsorted+backlog {
			stop()
		}
	}
	wantError(t, tr.Receive(ctx, src, store), transport.ErrUnavailable, "resized")
	for ctx.Err() == nil {
		_ = tr.Receive(ctx, src, store) // the result shows a failure
	}
	if len(got) != unsorted+backlog || !slices.IsSorted(got) {
		t.Errorf("got %v, want %d messages in order", got, unsorted+backlog)
	}
}

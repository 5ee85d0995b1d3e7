package sqlqueue_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"maps"
	"sync"
	"testing"
	"time"

	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/sqlqueue"
)

func source(group string, window int) transport.Source {
	return transport.Source{Group: group, Topics: []string{"a.#"}, Window: window}
}

func newMessage(id, topic string) *transport.Message {
	return &transport.Message{ID: id, Topic: topic, Headers: map[string]string{transport.HeaderID: id}, Body: []byte(id)}
}

func messages(prefix, topic string, n int) []*transport.Message {
	msgs := make([]*transport.Message, n)
	for i := range msgs {
		msgs[i] = newMessage(fmt.Sprint(prefix, i), topic)
	}
	return msgs
}

func send(tb testing.TB, tr transport.Transport, msgs ...*transport.Message) {
	tb.Helper()
	ctx, cancel := context.WithTimeout(tb.Context(), wait)
	defer cancel()
	must(tb, errors.Join(tr.Send(ctx, msgs)...))
}

// inbox is a receiver that keeps what it gets.
type inbox struct {
	tb   testing.TB
	got  chan transport.Delivery
	stop context.CancelFunc
	done chan struct{}
	errs chan error // of Receives that ended by themselves
}

// receive starts a receiver that asks again when it is lost, as the engine does,
// and stops it after the test.
func receive(tb testing.TB, tr transport.Transport, src transport.Source) *inbox {
	tb.Helper()
	ctx, cancel := context.WithCancel(tb.Context())
	in := &inbox{
		tb: tb, got: make(chan transport.Delivery, 100_000), stop: cancel, done: make(chan struct{}), errs: make(chan error, 1000),
	}
	go func() {
		defer close(in.done)
		for ctx.Err() == nil {
			err := tr.Receive(ctx, src, func(_ context.Context, batch []transport.Delivery) {
				for _, d := range batch {
					in.got <- d
				}
			})
			if ctx.Err() == nil && !errors.Is(err, transport.ErrUnavailable) {
				tb.Errorf("receive: %v", err)
			}
			if err != nil {
				select {
				case in.errs <- err:
				default: // the database is unavailable for a long time
				}
				time.Sleep(20 * time.Millisecond)
			}
		}
	}()
	tb.Cleanup(in.end)
	return in
}

func (in *inbox) end() { in.tb.Helper(); in.stop(); testwait.Receive(in.tb, "end of Receive", in.done) }

func (in *inbox) next() transport.Delivery {
	in.tb.Helper()
	return testwait.Receive(in.tb, "delivery", in.got)
}

func (in *inbox) lost() error {
	in.tb.Helper()
	return testwait.Receive(in.tb, "error of Receive", in.errs)
}

// ids acks deliveries until n different messages have come.
func (in *inbox) ids(n int) map[string]int {
	in.tb.Helper()
	ids := map[string]int{}
	for len(ids) < n {
		d := in.next()
		_ = d.Ack()
		ids[d.Message().ID]++
	}
	return ids
}

// inParallel runs f n times at once.
func inParallel(n int, f func(i int)) {
	var all sync.WaitGroup
	for i := range n {
		all.Go(func() { f(i) })
	}
	all.Wait()
}

// gone waits until no message is in the tables.
func gone(tb testing.TB, d *sql.DB) {
	tb.Helper()
	dwindles(tb, "the rows are gone", func() int { return count(tb, d, "cap_queue_deliveries") + count(tb, d, "cap_queue_messages") })
}

func declare(tb testing.TB, tr *sqlqueue.Transport, groups ...string) {
	tb.Helper()
	for _, g := range groups {
		must(tb, tr.Declare(tb.Context(), source(g, 1)))
	}
}

// tally counts the deliveries of each id.
type tally struct {
	mu      sync.Mutex
	ids     map[string]int
	repeats int
}

// tallyOf counts and acks everything that the receivers get.
func tallyOf(receivers ...*inbox) *tally {
	y := &tally{ids: map[string]int{}}
	for _, in := range receivers {
		go func() {
			for {
				select {
				case d := <-in.got:
					y.add(d.Message().ID)
					_ = d.Ack() // a failed ack shows as a repeat
				case <-in.done:
					return
				}
			}
		}()
	}
	return y
}

func (y *tally) add(id string) {
	y.mu.Lock()
	defer y.mu.Unlock()
	y.repeats += min(y.ids[id], 1)
	y.ids[id]++
}

func (y *tally) counts() map[string]int {
	y.mu.Lock()
	defer y.mu.Unlock()
	return maps.Clone(y.ids)
}

// await waits for n different ids and returns the number of repeated deliveries.
func (y *tally) await(t *testing.T, n int) (repeats int) {
	t.Helper()
	dwindles(t, "all messages arrive", func() int {
		y.mu.Lock()
		defer y.mu.Unlock()
		repeats = y.repeats
		return n - len(y.ids)
	})
	return repeats
}

// neverLost fails the test if a Receive has ended with an error.
func (in *inbox) neverLost() {
	in.tb.Helper()
	if len(in.errs) > 0 {
		in.tb.Errorf("the receiver was lost: %v", <-in.errs)
	}
}

func wantUnroutable(t *testing.T, tr transport.Transport, topic string) {
	t.Helper()
	if err := tr.Send(t.Context(), messages("x", topic, 1))[0]; !errors.Is(err, transport.ErrUnroutable) {
		t.Errorf("topic %q: got %v, want ErrUnroutable", topic, err)
	}
}

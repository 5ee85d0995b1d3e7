package enginetest

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

// turn is a message of the tests: the n-th of its key.
type turn struct {
	Key string
	N   int
}

// turns notes which messages were handled, and whether one went before another.
type turns struct {
	mu      sync.Mutex
	last    map[string]int
	handled int
	wrong   []string
	running map[string]bool
}

func newTurns() *turns { return &turns{last: map[string]int{}, running: map[string]bool{}} }

// begin notes that a run begins; its result is called at its end.
func (s *turns) begin(m turn) func(done bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.running[m.Key] {
		s.wrong = append(s.wrong, fmt.Sprintf("%s %d runs beside another", m.Key, m.N))
	}
	if m.N != s.last[m.Key]+1 {
		s.wrong = append(s.wrong, fmt.Sprintf("%s %d runs after %d", m.Key, m.N, s.last[m.Key]))
	}
	s.running[m.Key] = true
	return func(done bool) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.running[m.Key] = false
		if done {
			s.last[m.Key] = m.N
			s.handled++
		}
	}
}

func (s *turns) check(t *testing.T, want int) {
	t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.handled != want {
		t.Errorf("%d were handled, want %d", s.handled, want)
	}
	if len(s.wrong) > 0 {
		t.Errorf("%d inversions, such as %s", len(s.wrong), s.wrong[0])
	}
}

func say(t *testing.T, r *testrig.Rig, topic string, m turn) {
	t.Helper()
	if err := r.Publish(t.Context(), cap.NoTx, topic, m, cap.WithKey(m.Key)); err != nil {
		t.Fatal(err)
	}
}

func TestKeysAreHandledInOrderThroughFailures(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newTurns()
		rng := rand.New(rand.NewPCG(1, 2)) //nolint:gosec // repeatable on purpose
		var mu sync.Mutex
		r := testrig.Running(t, cap.Options{FailedRetryCount: 100, Concurrency: 8}, subscribe.To("t", func(_ context.Context, m turn) (err error) {
			end := s.begin(m)
			mu.Lock()
			fails, wait := rng.IntN(4) == 0, time.Duration(rng.IntN(20))*time.Millisecond
			mu.Unlock()
			testrig.Pause(wait)
			if fails {
				err = errors.New("not now")
			}
			end(err == nil)
			return err
		}, subscribe.Ordered(), subscribe.FailedRetryInterval(50*time.Millisecond)))
		const keys, each = 20, 25
		for n := 1; n <= each; n++ {
			for k := range keys {
				say(t, r, "t", turn{fmt.Sprint("k", k), n})
			}
		}
		testrig.Elapse(5 * time.Minute)
		s.check(t, keys*each)
	})
}

// TestAKeyThatWaitsHoldsUpNoOther, neither in the outbox nor in the inbox, and
// goes on when its first message has failed permanently.
func TestAKeyThatWaitsHoldsUpNoOther(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		r := testrig.Running(t, cap.Options{FailedRetryCount: 4, FailedRetryInterval: time.Hour, SendWindow: 8, Concurrency: 2},
			subscribe.To("t", func(_ context.Context, m turn) error {
				if m.N == 1 && m.Key == "blocked" {
					return errors.New("no")
				}
				j.Add(fmt.Sprint(m.Key, m.N))
				return nil
			}, subscribe.Ordered()))
		for n := 1; n <= 50; n++ {
			say(t, r, "t", turn{"blocked", n})
		}
		for n := 1; n <= 5; n++ {
			say(t, r, "t", turn{"free", n})
		}
		if err := r.Publish(t.Context(), cap.NoTx, "t", turn{N: 7}); err != nil {
			t.Fatal(err)
		}
		testrig.Elapse(2 * time.Second)
		if got := len(j.All()); got != 6 {
			t.Errorf("%d were handled beside the key that waits, want 6: %v", got, j.All())
		}
		testrig.Elapse(90 * time.Minute) // three tries at once, and one more in an hour
		if got := j.All(); len(got) != 55 || got[6] != "blocked2" || got[54] != "blocked50" {
			t.Errorf("after the first has failed permanently: %v", got)
		}
	})
}

// TestAMessageThatCannotBeSentHoldsUpItsKey, whatever the topic.
func TestAMessageThatCannotBeSentHoldsUpItsKey(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newTurns()
		h := func(_ context.Context, m turn) error { s.begin(m)(true); return nil }
		r := testrig.Running(t, cap.Options{}, subscribe.To("there", h, subscribe.Ordered()))
		say(t, r, "nowhere", turn{"a", 1})
		say(t, r, "there", turn{"a", 2})
		say(t, r, "there", turn{"b", 1})
		testrig.Elapse(10 * time.Second)
		s.check(t, 1)
		s.last["a"] = 1
		err := r.Queue.Declare(t.Context(), transport.Source{Group: "other", Topics: []string{"nowhere"}})
		if err != nil {
			t.Fatal(err)
		}
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		go func() {
			_ = r.Queue.Receive(ctx, transport.Source{Group: "other", Topics: []string{"nowhere"}, Window: 1}, func(_ context.Context, batch []transport.Delivery) {
				for _, d := range batch {
					_ = d.Ack()
				}
			})
		}()
		testrig.Elapse(3 * time.Minute)
		s.check(t, 2)
	})
}

// TestOrderOverInstances: several buses on one storage and one queue, which come
// and go; each message of a key is published by another one.
func TestOrderOverInstances(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newTurns()
		sub := func() subscribe.Subscription {
			return subscribe.To("t", func(ctx context.Context, m turn) error {
				end := s.begin(m)
				testrig.Pause(time.Millisecond)
				info, _ := cap.InfoFromContext(ctx)
				if info.Message.Headers[transport.HeaderKey] != m.Key {
					t.Errorf("the key in the header is %q", info.Message.Headers[transport.HeaderKey])
				}
				fails := m.N%7 == 0 && info.Attempt == 1
				end(!fails)
				if fails {
					return errors.New("once")
				}
				return nil
			}, subscribe.Ordered(), subscribe.Group("g"))
		}
		first := testrig.New(t, cap.Options{}, sub())
		buses := []*testrig.Rig{first, first.Again(t, cap.Options{}, sub()), first.Again(t, cap.Options{}, sub())}
		for _, b := range buses {
			b.Started(t)
		}
		const keys, each = 10, 60
		for n := 1; n <= each; n++ {
			for k := range keys {
				say(t, buses[(n+k)%len(buses)], "t", turn{fmt.Sprint("k", k), n})
			}
			if n%20 == 0 {
				b := buses[n/20%len(buses)]
				if err := b.Stop(t.Context()); err != nil {
					t.Error(err)
				}
				testrig.Elapse(100 * time.Millisecond)
				b.Started(t)
			}
		}
		testrig.Elapse(2 * time.Minute)
		s.check(t, keys*each)
	})
}

// TestKeyedMessagesAreSentAtOnce: without waiting for the next poll.
func TestKeyedMessagesAreSentAtOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		r := testrig.Running(t, cap.Options{PollInterval: 14 * time.Second}, subscribe.To("t", func(context.Context, turn) error {
			j.Add("x")
			return nil
		}, subscribe.Ordered()))
		testrig.Elapse(29 * time.Second) // the next polls are in 13 s
		for n := 1; n <= 20; n++ {
			say(t, r, "t", turn{"k", n})
		}
		testrig.Elapse(50 * time.Millisecond)
		if got := len(j.All()); got != 20 {
			t.Errorf("%d of 20 were handled within 50 ms", got)
		}
	})
}

// TestTransactionalSuccessUnblocksItsKey at once, as any other
// success does.
func TestTransactionalSuccessUnblocksItsKey(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		r := testrig.Running(t, cap.Options{PollInterval: 14 * time.Second}, subscribe.To("t", func(ctx context.Context, _ turn) error {
			_, err := cap.TxFromContext(ctx)
			j.Add("x")
			return err
		}, subscribe.Ordered()))
		testrig.Elapse(29 * time.Second) // the next polls are in 13 s
		for n := 1; n <= 20; n++ {
			say(t, r, "t", turn{"k", n})
		}
		testrig.Elapse(50 * time.Millisecond)
		if got := len(j.All()); got != 20 {
			t.Errorf("%d of 20 were handled within 50 ms", got)
		}
	})
}

// TestRowsWithAKeyAreServedWithoutOrdered: those that came while the
// subscription was ordered.
func TestRowsWithAKeyAreServedWithoutOrdered(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		h := func(_ context.Context, m turn) error {
			j.Add(fmt.Sprint(m.N))
			return nil
		}
		r := testrig.Running(t, cap.Options{}, subscribe.To("t", func(context.Context, turn) error { return subscribe.Snooze(time.Second) }, subscribe.Ordered()))
		for n := 1; n <= 3; n++ {
			say(t, r, "t", turn{"k", n})
		}
		testrig.Elapse(time.Second)
		if err := r.Stop(t.Context()); err != nil {
			t.Fatal(err)
		}
		r.Again(t, cap.Options{}, subscribe.To("t", h)).Started(t)
		testrig.Elapse(30 * time.Second)
		if got := strings.Join(j.All(), " "); got != "1 2 3" {
			t.Errorf("handled: %q", got)
		}
	})
}

func TestWhatWithKeyRefuses(t *testing.T) {
	t.Parallel()
	b := testrig.New(t, cap.Options{})
	for name, opts := range map[string][]cap.PublishOption{
		"has 0 bytes":            {cap.WithKey("")},
		"has 256 bytes":          {cap.WithKey(strings.Repeat("k", 256))},
		"UTF-8":                  {cap.WithKey("\xff")},
		"without NUL":            {cap.WithKey("a\x00")},
		"excludes WithDelay":     {cap.WithKey("k"), cap.WithDelay(time.Second)},
		"WithDueAt":              {cap.WithDueAt(time.Now().Add(time.Hour)), cap.WithKey("k")},
		"framework; use WithKey": {cap.WithHeader(transport.HeaderKey, "k")},
	} {
		if err := b.Publish(t.Context(), cap.NoTx, "t", 1, opts...); err == nil || !strings.Contains(err.Error(), name) {
			t.Errorf("%s: %v", name, err)
		}
	}
	key := strings.Repeat("k", 255)
	if err := b.Publish(t.Context(), cap.NoTx, "t", 1, cap.WithKey(key)); err != nil {
		t.Fatal(err)
	}
	rec := b.Row(t, storage.Outbox)
	if rec.Key != key || testrig.HeadersOf(t, rec)[transport.HeaderKey] != key {
		t.Errorf("the row's key is %q, the header %q", rec.Key, testrig.HeadersOf(t, rec)[transport.HeaderKey])
	}
}

func TestOrderedRequiresTransportSupport(t *testing.T) {
	t.Parallel()
	r := testrig.New(t, cap.Options{Transport: testrig.Limited{Queue: memqueue.New(memqueue.Config{})}}, subscribe.To("t", func(context.Context, int) error { return nil }, subscribe.Ordered()))
	if err := r.Start(t.Context()); err == nil || !strings.Contains(err.Error(), "Ordered needs a queue") {
		t.Errorf("Start: %v", err)
	}
}

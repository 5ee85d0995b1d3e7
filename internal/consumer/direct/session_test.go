package direct_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/internal/consumer/internal/testrig"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

// bySteps is a stop as the bus makes it.
type bySteps struct {
	endTake, endWork, endLast func()
	done                      chan struct{}
}

// startBySteps runs a consumer whose stop the test makes.
func startBySteps(t *testing.T, r *testrig.Rig) *bySteps {
	t.Helper()
	if err := r.Renewer.Join(t.Context()); err != nil {
		t.Fatal(err)
	}
	root := context.WithoutCancel(t.Context())
	take, endTake := context.WithCancel(root)
	work, endWork := context.WithCancel(root)
	last, endLast := context.WithCancel(root)
	b := &bySteps{endTake: endTake, endWork: endWork, endLast: endLast, done: make(chan struct{})}
	go func() {
		defer close(b.done)
		r.Consumer.Run(take, take, work, last)
	}()
	t.Cleanup(func() {
		endTake()
		endWork()
		endLast()
		<-b.done
		if err := r.Renewer.Leave(root); err != nil {
			t.Error(err)
		}
	})
	return b
}

func (b *bySteps) isDone() bool {
	select {
	case <-b.done:
		return true
	default:
		return false
	}
}

func TestTheBrokerDeliversNoMoreThanTheWorkersNeed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newRetryBroker()
		var now, peak atomic.Int32
		handler := func(context.Context, string) error {
			if n := now.Add(1); n > peak.Load() {
				peak.Store(n)
			}
			testrig.Pause(time.Second)
			now.Add(-1)
			return nil
		}
		testrig.Running(t, onBroker(b), subscribe.To("t", handler, quick()))
		for i := range 100 {
			b.send("t", fmt.Sprint(i), `""`)
		}
		testrig.Elapse(25*time.Second + time.Millisecond)
		acked, _ := b.ended()
		if len(acked) != 100 || peak.Load() != 4 || b.peak != 8 {
			t.Errorf("%d acked, %d handlers at once, %d deliveries at once", len(acked), peak.Load(), b.peak)
		}
	})
}

func TestConcurrencyHoldsWithoutAnInbox(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newRetryBroker()
		var now, peak atomic.Int32
		handler := func(context.Context, string) error {
			peak.Store(max(peak.Load(), now.Add(1)))
			testrig.Pause(time.Second)
			now.Add(-1)
			return nil
		}
		testrig.Running(t, onBroker(b), subscribe.To("t", handler, quick(), subscribe.Concurrency(1)))
		for i := range 5 {
			b.send("t", fmt.Sprint(i), `""`)
		}
		testrig.Elapse(5*time.Second + time.Millisecond)
		if acked, _ := b.ended(); len(acked) != 5 || peak.Load() != 1 {
			t.Errorf("%d acked, %d at once", len(acked), peak.Load())
		}
	})
}

// A broker takes back all that a receiver has when it waits for one answer for too
// long. The time of what waits behind slow handlers runs, too; so it goes back before.
func TestPrefetchedDeliveriesDoNotCancelSlowHandlers(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		takes time.Duration
		all   int
		with  []subscribe.Option
	}{
		"every worker is busy":  {8 * time.Minute, 12, nil},
		"one handler at a time": {3 * time.Minute, 8, []subscribe.Option{subscribe.Concurrency(1)}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				b := newRetryBroker()
				b.limit = 15 * time.Minute
				var runs atomic.Int32
				testrig.Running(t, onBroker(b), subscribe.To("t", func(ctx context.Context, _ string) error {
					runs.Add(1)
					select {
					case <-time.After(c.takes):
						return nil
					case <-ctx.Done():
						return ctx.Err()
					}
				}, append(c.with, quick())...))
				for i := range c.all {
					b.send("t", fmt.Sprint(i), `""`)
				}
				testrig.Elapse(24*time.Minute + time.Second)
				if acked, _ := b.ended(); len(acked) != c.all || int(runs.Load()) != c.all || b.lost != 0 {
					t.Errorf("%d of %d acked after %d runs; the broker gave %d receivers up", len(acked), c.all, runs.Load(), b.lost)
				}
			})
		})
	}
}

func TestASnoozeKeepsNoDeliveryForLong(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newRetryBroker()
		testrig.Running(t, onBroker(b), subscribe.To("t", func(context.Context, string) error { return subscribe.Snooze(time.Hour) },
			subscribe.BrokerRetry(3, 2*time.Hour)))
		b.send("t", "1", `""`)
		testrig.Elapse(time.Second)
		if b.kept == 0 || b.kept > 10*time.Minute {
			t.Errorf("kept for %s", b.kept)
		}
	})
}

// A handler that runs when the stop begins is acked; what waits behind it goes
// back at once, and is no attempt.
func TestStopAcksWhatRunsAndGivesTheRestBack(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newRetryBroker()
		r := testrig.New(t, testrig.Shared{}, onBroker(b), subscribe.To("t", func(context.Context, string) error { testrig.Pause(10 * time.Second); return nil }, quick()))
		s := startBySteps(t, r)
		for i := range 20 {
			b.send("t", fmt.Sprint(i), `""`)
		}
		testrig.Elapse(time.Second)
		s.endTake()
		testrig.Elapse(5 * time.Second)
		if acked, _ := b.ended(); len(acked) != 0 || s.isDone() {
			t.Errorf("acked %v, done %t while handlers run", acked, s.isDone())
		}
		testrig.Elapse(5 * time.Second)
		acked, parked := b.ended()
		if len(acked) != 4 || len(parked) != 0 || !s.isDone() || b.waiting() != 16 {
			t.Errorf("%d acked, %d parked, %d wait with the broker, done %t", len(acked), len(parked), b.waiting(), s.isDone())
		}
		if b.failures() != 0 {
			t.Errorf("%d failed attempts", b.failures())
		}
	})
}

func TestHandlerCancelledByStopCostsNoAttempt(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newRetryBroker()
		r := testrig.New(t, testrig.Shared{}, onBroker(b), subscribe.To("t", func(ctx context.Context, _ string) error { <-ctx.Done(); return ctx.Err() }, subscribe.BrokerRetry(1, time.Minute)))
		s := startBySteps(t, r)
		b.send("t", "1", `""`)
		testrig.Elapse(time.Second)
		s.endTake()
		testrig.Elapse(time.Second)
		s.endWork()
		testrig.Elapse(2 * time.Second)
		if _, parked := b.ended(); len(parked) != 0 || b.waiting() != 1 || !s.isDone() || len(r.Callbacks()) != 0 {
			t.Errorf("parked %v, %d wait with the broker, done %t", parked, b.waiting(), s.isDone())
		}
	})
}

// A handler that never returns does not hold the message back forever.
func TestStopAbandonsHangingHandler(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newRetryBroker()
		release := make(chan struct{})
		r := testrig.New(t, testrig.Shared{}, onBroker(b), subscribe.To("t", func(context.Context, string) error { <-release; return nil }, quick()))
		s := startBySteps(t, r)
		b.send("t", "1", `""`)
		testrig.Elapse(time.Second)
		s.endTake()
		s.endWork()
		testrig.Elapse(time.Second)
		if b.waiting() != 0 {
			t.Error("given back while its answer would count")
		}
		s.endLast()
		testrig.Elapse(time.Second)
		if b.waiting() != 1 || s.isDone() {
			t.Errorf("%d wait with the broker, done %t", b.waiting(), s.isDone())
		}
		close(release)
		testrig.Elapse(time.Second)
		if acked, _ := b.ended(); len(acked) != 0 || !s.isDone() {
			t.Errorf("acked %v, done %t", acked, s.isDone())
		}
	})
}

func TestALostReceiverEndsItsHandlersAndCountsNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newRetryBroker()
		var mu sync.Mutex
		var causes []error
		var attempts []int
		testrig.Running(t, onBroker(b), subscribe.To("t", func(ctx context.Context, _ string) error {
			info, _ := subscribe.InfoFromContext(ctx)
			mu.Lock()
			attempts = append(attempts, info.Attempt)
			first := len(attempts) == 1
			mu.Unlock()
			if !first {
				return nil
			}
			<-ctx.Done()
			causes = append(causes, context.Cause(ctx))
			return ctx.Err()
		}, subscribe.BrokerRetry(1, time.Minute)))
		b.send("t", "1", `""`)
		testrig.Elapse(time.Second)
		b.cut()
		testrig.Elapse(10 * time.Second)
		if acked, parked := b.ended(); len(acked) != 1 || len(parked) != 0 || fmt.Sprint(attempts) != "[1 1]" {
			t.Errorf("acked %v, parked %v, attempts %v", acked, parked, attempts)
		}
		if len(causes) != 1 || causes[0].Error() != "the receiver was lost: the broker delivers the message again" {
			t.Errorf("causes %v", causes)
		}
	})
}

func TestPauseWithoutAnInbox(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newRetryBroker()
		var runs atomic.Int32
		r := testrig.Running(t, onBroker(b), subscribe.To("t", func(context.Context, string) error {
			runs.Add(1)
			testrig.Pause(time.Minute)
			return nil
		}, quick()))
		for i := range 10 {
			b.send("t", fmt.Sprint(i), `""`)
		}
		testrig.Elapse(time.Second)
		if err := r.Consumer.Pause("test"); err != nil {
			t.Fatal(err)
		}
		testrig.Elapse(30 * time.Second)
		if s := r.Consumer.States()[0]; s.Paused.IsZero() || s.Running != 4 || s.Run.MessageID == "" {
			t.Errorf("state %+v", s)
		}
		testrig.Elapse(10 * time.Minute)
		acked, _ := b.ended()
		if s := r.Consumer.States()[0]; len(acked) != 4 || runs.Load() != 4 || b.waiting() != 6 || s.Receivers != 0 || s.LastError != "" {
			t.Errorf("%d acked of %d runs, %d with the broker, state %+v", len(acked), runs.Load(), b.waiting(), s)
		}
		if err := r.Consumer.Resume("test"); err != nil {
			t.Fatal(err)
		}
		testrig.Elapse(10 * time.Minute)
		if acked, _ := b.ended(); len(acked) != 10 || b.failures() != 0 {
			t.Errorf("%d acked, %d failures", len(acked), b.failures())
		}
	})
}

// A pause that ends while handlers run need not wait for them.
func TestResumeWhileHandlersRun(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newRetryBroker()
		var runs atomic.Int32
		r := testrig.Running(t, onBroker(b), subscribe.To("t", func(context.Context, string) error {
			if runs.Add(1) == 1 {
				testrig.Pause(24 * time.Hour)
			}
			return nil
		}, quick()))
		b.send("t", "long", `""`)
		testrig.Elapse(time.Second)
		for i := range 3 {
			if err := errors.Join(r.Consumer.Pause("test"), r.Consumer.Resume("test")); err != nil {
				t.Fatal(err)
			}
			if err := r.Consumer.Pause("test"); err != nil {
				t.Fatal(err)
			}
			testrig.Elapse(time.Second)
			b.send("t", fmt.Sprint(i), `""`)
			testrig.Elapse(time.Second)
			if n := runs.Load(); int(n) != 1+i {
				t.Errorf("%d runs in pause %d", n, i)
			}
			if err := r.Consumer.Resume("test"); err != nil {
				t.Fatal(err)
			}
			testrig.Elapse(2 * time.Second)
			if acked, _ := b.ended(); len(acked) != 1+i {
				t.Errorf("%d acked after pause %d", len(acked), i)
			}
		}
	})
}

// Rows of the time when the group had an inbox are not forgotten.
func TestRowsOfTheInboxAreHandledByAGroupThatHasNoneNow(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		old := testrig.New(t, testrig.Shared{}, nil, subscribe.To("t", func(context.Context, string) error { return errors.New("no") }))
		stop := old.StartUntil()
		old.Send("t", "1", `""`)
		testrig.Elapse(time.Second)
		stop()
		b := newRetryBroker()
		r := testrig.New(t, testrig.Shared{Store: old.Store}, onBroker(b), subscribe.To("t", func(context.Context, string) error { return nil }, quick())).Start()
		testrig.Elapse(10 * time.Minute)
		if rec := r.Record(); rec.Status != storage.Succeeded {
			t.Errorf("row %+v", rec)
		}
	})
}

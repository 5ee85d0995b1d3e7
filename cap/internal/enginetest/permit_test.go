package enginetest

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/internal/bridge/handlercall"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

// killable starts another bus. After kill, nothing that it does reaches the storage.
func killable(t *testing.T, r *testrig.Rig, opts cap.Options, subs ...subscribe.Subscription) (bus *testrig.Rig, kill func()) {
	t.Helper()
	var down atomic.Bool
	opts.Storage = cutOff(r.Store, &down, "")
	bus = r.Again(t, opts, subs...)
	testrig.MustDo(t, bus.Start(t.Context()))
	return bus, func() {
		down.Store(true)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_ = bus.Stop(ctx) // it cannot release its leases
	}
}

func TestMessageThatWaitsForAPermitIsNotBlamedForCrashes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j, r := testrig.NewJournal(), backlogOf(t, "0", "1")
		sub := subscribe.To("t", j.Handler, subscribe.RateLimit(1, 10*time.Minute))
		for range 7 {
			_, kill := killable(t, r, cap.Options{}, sub)
			testrig.Elapse(40 * time.Second)
			kill()
		}
		wantEntries(t, j, "0")
		r.Again(t, cap.Options{}, sub).Started(t)
		testrig.Elapse(7 * time.Minute)
		wantEntries(t, j, "0", "1")
		wantAttempts(t, r, nil)
	})
}

func TestMessageThatWaitsForAWorkerIsNotBlamedForCrashes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := backlogOf(t, "0")
		hang := func(ctx context.Context, _ string) error { <-ctx.Done(); return ctx.Err() }
		_, kill := killable(t, r, cap.Options{}, subscribe.To("t", hang))
		testrig.Elapse(2 * time.Second)
		kill()
		bus, kill := killable(t, r, cap.Options{Concurrency: 1}, subscribe.To("t", hang), subscribe.To("busy", hang))
		testrig.PublishNumbers(t, bus, "busy", 1, 0)
		testrig.Elapse(40 * time.Second)
		kill()
		_, kill = killable(t, r, cap.Options{}, subscribe.To("t", hang))
		testrig.Elapse(40 * time.Second)
		kill()
		if n := r.Store.Records(storage.Inbox)[0].Takeovers; n != 2 {
			t.Errorf("%d crashes count against the message, want only the two in which it ran", n)
		}
	})
}

// blockedBroker confirms nothing, as during a memory alarm.
type blockedBroker struct{ *memqueue.Queue }

func (blockedBroker) Send(ctx context.Context, msgs []*transport.Message) (errs []error) {
	<-ctx.Done()
	for range msgs {
		errs = append(errs, transport.ErrUnavailable)
	}
	return errs
}

func TestMessageThatWaitsForTheBrokerIsNotBlamedForCrashes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j, r := testrig.NewJournal(), testrig.New(t, cap.Options{})
		testrig.PublishNumbers(t, r, "t", 2, 0)
		for range 8 {
			_, kill := killable(t, r, cap.Options{Transport: blockedBroker{r.Queue}})
			testrig.Elapse(40 * time.Second)
			kill()
		}
		r.Again(t, cap.Options{}, subscribe.To("t", j.Handler)).Started(t)
		testrig.Elapse(time.Minute)
		testrig.WantNumbers(t, j, 2, 0)
	})
}

func TestLimitedBatchesStayFullAfterAKill(t *testing.T) {
	t.Parallel()
	withAndWithoutKeys(t, func(t *testing.T, keys int, opts ...subscribe.Option) {
		t.Helper()
		j, r := testrig.NewJournal(), testrig.New(t, cap.Options{})
		sub := subscribe.ToBatch("t", func(ctx context.Context, batch []string) error { return j.OnCommit(ctx, batch...) },
			append(opts, subscribe.RateLimit(1, time.Minute))...)
		bus, kill := killable(t, r, cap.Options{}, sub)
		testrig.PublishNumbers(t, bus, "t", testenv.Sized(1000, 400), keys)
		testrig.Elapse(90 * time.Second)
		kill()
		r.Again(t, cap.Options{}, sub).Started(t)
		if testrig.Elapse(testenv.Sized(10*time.Minute, 4*time.Minute)); keys > 0 { // a batch takes only whole key runs
			testrig.Elapse(4 * time.Minute)
		}
		testrig.WantNumbers(t, j, testenv.Sized(1000, 400), keys)
	})
}

func TestPoisonMessageOfALimitedBatchFailsAlone(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j, r, crashed := testrig.NewJournal(), backlogOf(t, "0", "poison", "1"), make(chan struct{}, 1)
		sub := subscribe.ToBatch("t", func(ctx context.Context, batch []string) error {
			if strings.Contains(strings.Join(batch, " "), "poison") {
				crashed <- struct{}{}
				<-ctx.Done()
				return ctx.Err()
			}
			return j.OnCommit(ctx, batch...)
		}, subscribe.RateLimit(1, time.Second))
		for range 5 {
			_, kill := killable(t, r, cap.Options{}, sub)
			<-crashed
			kill()
		}
		r.Again(t, cap.Options{}, sub).Started(t)
		testrig.Elapse(time.Minute)
		if testrig.WantNumbers(t, j, 2, 0); !strings.Contains(r.Store.Records(storage.Inbox)[1].LastError, "suspected poison") {
			t.Error("the poison message has not failed")
		}
	})
}

func TestLargeLimitedBacklogDelaysNoOtherSubscription(t *testing.T) {
	t.Parallel()
	for _, locked := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			j := testrig.NewJournal()
			r := testrig.Running(t, cap.Options{Concurrency: 16, MaxInFlightBytes: 1 << 20, UseStorageLock: locked}, subscribe.To("u", j.Handler),
				subscribe.ToBatch("t", func(context.Context, []string) error { return nil }, subscribe.RateLimit(1, time.Minute)))
			for range 1500 {
				testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", strings.Repeat("x", 1024)))
			}
			testrig.Elapse(5 * time.Second)
			testrig.PublishNumbers(t, r, "u", 1, 0)
			testrig.Elapse(100 * time.Millisecond)
			wantEntries(t, j, "0")
		})
	}
}

func TestPermitIsUsedOnlyByACallOfTheHandler(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		skip := around(func(_ context.Context, m *cap.Message, next func() error) error {
			if strings.HasPrefix(m.ID, "skipped") {
				return nil
			}
			return next()
		})
		runningOnBacklog(t, cap.Options{}, subscribe.To("t", j.Handler, subscribe.With(skip), subscribe.RateLimit(1, time.Hour)), append(testrig.Names("skipped", 20), "a", "b")...)
		testrig.Elapse(10 * time.Second)
		wantEntries(t, j, "a")
	})
}

func TestRateHoldsWhenMiddlewareReplacesTheContext(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := partner{takes: 3 * time.Second}
		runningOnBacklog(t, cap.Options{}, subscribe.To("t", p.call, subscribe.RateLimit(1, 10*time.Second), subscribe.With(func(next subscribe.Handler) subscribe.Handler {
			return subscribe.HandlerFunc(func(_ context.Context, m *cap.Message) error {
				return next.Handle(t.Context(), m) //nolint:contextcheck // that is the mistake under test
			})
		})), testrig.Names("m", 10)...)
		testrig.Elapse(110 * time.Second)
		if p.wantAtMost(t, 1, 10*time.Second); p.calls() != 10 {
			t.Errorf("%d calls, want 10", p.calls())
		}
	})
}

func TestUnhandledAfterEndsNoMessageOfAKilledSubscription(t *testing.T) {
	t.Parallel()
	withAndWithoutKeys(t, func(t *testing.T, keys int, opts ...subscribe.Option) {
		t.Helper()
		j, options := testrig.NewJournal(), cap.Options{UnhandledAfter: 3 * time.Minute}
		sub := subscribe.To("t", j.Handler, append(opts, subscribe.RateLimit(1, time.Minute))...)
		r := testrig.New(t, cap.Options{})
		wantFailed := func(want int) {
			t.Helper()
			failed := 0
			for _, rec := range r.Store.Records(storage.Inbox) {
				if rec.Status == storage.Failed {
					failed++
				}
			}
			if failed != want {
				t.Errorf("%d messages have failed, want %d", failed, want)
			}
		}
		bus, kill := killable(t, r, options, sub)
		testrig.PublishNumbers(t, bus, "t", 30, keys)
		testrig.Elapse(time.Second)
		r.Again(t, options, subscribe.To("u", j.Handler, opts...)).Started(t)
		testrig.Elapse(4 * time.Minute)
		kill()
		testrig.Elapse(6 * time.Minute)
		wantFailed(0)
	})
}

// distantBroker takes 100 ms for a send.
type distantBroker struct{ *memqueue.Queue }

func (b distantBroker) Send(ctx context.Context, msgs []*transport.Message) []error {
	testrig.Pause(100 * time.Millisecond)
	return b.Queue.Send(ctx, msgs)
}

func TestPoisonMessageInTheInboxFailsNoMessageInTheOutbox(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r, crashed := backlogOf(t, "poison"), make(chan struct{}, 1)
		opts := cap.Options{Transport: distantBroker{r.Queue}, AllowUnroutable: true}
		testrig.PublishNumbers(t, r, "healthy", 1, 0)
		for range 5 {
			_, kill := killable(t, r, opts, subscribe.To("t", func(ctx context.Context, _ string) error {
				crashed <- struct{}{}
				<-ctx.Done()
				return ctx.Err()
			}))
			<-crashed
			testrig.Pause(10 * time.Millisecond)
			kill()
		}
		// AllowUnroutable applies only on a queue that has a subscriber.
		r.Again(t, opts, subscribe.To("other", func(context.Context, string) error { return nil }, subscribe.Group("other"))).Started(t)
		if testrig.Elapse(time.Minute); r.Row(t, storage.Outbox).Status != storage.Succeeded {
			t.Errorf("the message was not sent: %s", r.Row(t, storage.Outbox).LastError)
		}
	})
}

func TestSlowMiddlewareNeitherLowersNorExceedsARate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var p partner
		slow := around(func(_ context.Context, m *cap.Message, next func() error) error {
			if testrig.Pause(80 * time.Millisecond); m.ID == "m-001" { // as for a duplicate that waits for its key
				testrig.Pause(6 * time.Second)
			}
			return next()
		})
		backlogOf(t, testrig.Names("m", 120)...).Again(t, cap.Options{}, subscribe.To("t", p.call, subscribe.With(slow), subscribe.RateLimit(1, 100*time.Millisecond))).Started(t)
		p.wantUse(t, 10*time.Second, 100)
		p.wantAtMost(t, 1, 100*time.Millisecond)
	})
}

// afterBegin is like gormstore.Handle.
func afterBegin(fn func(context.Context, string) error) func(context.Context, string) error {
	return handlercall.TxWrapper(fn, func(ctx context.Context, s string) error {
		if _, err := storage.TxFromContext(ctx); err != nil {
			return err
		}
		return fn(ctx, s)
	})
}

// busyFor returns a storage that begins no transaction for a while.
func busyFor(r *testrig.Rig, d time.Duration) storage.Storage {
	free := time.Now().Add(d)
	return faultstore.Wrap(r.Store, faultstore.Hooks{Begin: func(ctx context.Context) (storage.Tx, error) {
		testrig.Pause(time.Until(free))
		return r.Store.Begin(ctx)
	}})
}

func TestRateHoldsAfterAWaitForTheTransaction(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p, r := &partner{}, backlogOf(t, testrig.Names("m", 10)...)
		r.Again(t, cap.Options{Storage: busyFor(r, 4*time.Second)}, subscribe.To("t", afterBegin(p.call), subscribe.RateLimit(1, time.Second))).Started(t)
		testrig.Elapse(16 * time.Second)
		p.wantAtMost(t, 1, time.Second)
		wantAttempts(t, r, nil)
	})
}

func TestDatabaseOutageDoesNotCountTowardsUnhandledAfter(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j, r, down := testrig.NewJournal(), backlogOf(t, "0", "1"), atomic.Bool{}
		limited := r.Again(t, cap.Options{}, subscribe.To("t", j.Handler, subscribe.RateLimit(1, time.Hour))).Started(t)
		r.Again(t, cap.Options{Storage: cutOff(r.Store, &down, ""), UnhandledAfter: 2 * time.Minute}, subscribe.To("u", j.Handler)).Started(t)
		testrig.Elapse(10 * time.Second)
		testrig.MustDo(t, limited.Stop(t.Context()))
		testrig.Elapse(20 * time.Second)
		down.Store(true)
		testrig.Elapse(3 * time.Minute)
		down.Store(false)
		testrig.Elapse(time.Minute)
		r.Again(t, cap.Options{}, subscribe.To("t", j.Handler)).Started(t)
		testrig.Elapse(3 * time.Second)
		wantAttempts(t, r, nil)
	})
}

func TestCallBeforeANestedWrapperCountsOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p, r := &partner{}, backlogOf(t, testrig.Names("m", 10)...)
		r.Again(t, cap.Options{Storage: busyFor(r, 4*time.Second)}, subscribe.To("t", func(ctx context.Context, s string) error {
			testrig.MustDo(t, p.call(ctx, s))
			return afterBegin(testrig.NewJournal().Handler)(ctx, s)
		}, subscribe.RateLimit(1, time.Second))).Started(t)
		testrig.Elapse(16 * time.Second)
		if p.wantAtMost(t, 1, time.Second); p.calls() != 10 {
			t.Errorf("%d calls, want 10", p.calls())
		}
	})
}

func TestPermitOutlastsSlowMiddlewareAndSparesItsTimeout(t *testing.T) {
	t.Parallel()
	for _, interval := range []time.Duration{100 * time.Millisecond, 5 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			p, calls := &partner{takes: 10 * time.Millisecond}, atomic.Int64{}
			r := runningOnBacklog(t, cap.Options{}, subscribe.To("t", p.call, subscribe.RateLimit(1, interval), subscribe.With(func(next subscribe.Handler) subscribe.Handler {
				return subscribe.HandlerFunc(func(ctx context.Context, m *cap.Message) error {
					testrig.Pause(time.Duration(400+calls.Add(1)%2*400) * time.Millisecond)
					ctx, cancel := context.WithTimeout(ctx, 200*time.Millisecond)
					defer cancel()
					return next.Handle(ctx, m)
				})
			})), testrig.Names("m", 6)...)
			testrig.Elapse(40 * time.Second)
			p.wantAtMost(t, 1, interval)
			wantAttempts(t, r, nil)
		})
	}
}

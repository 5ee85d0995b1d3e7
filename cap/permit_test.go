package cap_test

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/faultstore"
	"github.com/capbus/gocap/internal/handlercall"
	"github.com/capbus/gocap/internal/testenv"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

// killable starts another bus. After kill, nothing that it does reaches the storage.
func (r *rig) killable(t *testing.T, opts cap.Options, subs ...subscribe.Subscription) (bus *rig, kill func()) {
	t.Helper()
	var down atomic.Bool
	opts.Storage = cutOff(r.store, &down, "")
	bus = r.again(t, opts, subs...)
	mustDo(t, bus.Start(t.Context()))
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
		j, r := newJournal(), backlogOf(t, "0", "1")
		sub := subscribe.To("t", j.handler, subscribe.RateLimit(1, 10*time.Minute))
		for range 7 {
			_, kill := r.killable(t, cap.Options{}, sub)
			elapse(40 * time.Second)
			kill()
		}
		wantEntries(t, j, "0")
		r.again(t, cap.Options{}, sub).start(t)
		elapse(7 * time.Minute)
		wantEntries(t, j, "0", "1")
		wantAttempts(t, r, nil)
	})
}

func TestMessageThatWaitsForAWorkerIsNotBlamedForCrashes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := backlogOf(t, "0")
		hang := func(ctx context.Context, _ string) error { <-ctx.Done(); return ctx.Err() }
		_, kill := r.killable(t, cap.Options{}, subscribe.To("t", hang))
		elapse(2 * time.Second)
		kill()
		// With the lock, an instance takes over a message although it has no worker for it.
		bus, kill := r.killable(t, cap.Options{Concurrency: 1, UseStorageLock: true}, subscribe.To("t", hang), subscribe.To("busy", hang))
		publishNumbers(t, bus, "busy", 1, 0)
		elapse(40 * time.Second)
		kill()
		if n := r.store.Records(storage.Inbox)[0].Takeovers; n != 1 {
			t.Errorf("%d crashes count against the message, want only the first", n)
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
		j, r := newJournal(), newRig(t, cap.Options{})
		publishNumbers(t, r, "t", 2, 0)
		for range 8 {
			_, kill := r.killable(t, cap.Options{Transport: blockedBroker{r.queue}})
			elapse(40 * time.Second)
			kill()
		}
		r.again(t, cap.Options{}, subscribe.To("t", j.handler)).start(t)
		elapse(time.Minute)
		wantNumbers(t, j, 2, 0)
	})
}

func TestLimitedBatchesStayFullAfterAKill(t *testing.T) {
	t.Parallel()
	withAndWithoutKeys(t, func(t *testing.T, keys int, opts ...subscribe.Option) {
		t.Helper()
		j, r := newJournal(), newRig(t, cap.Options{})
		sub := subscribe.ToBatch("t", func(ctx context.Context, batch []string) error { return j.onCommit(ctx, batch...) },
			append(opts, subscribe.RateLimit(1, time.Minute))...)
		bus, kill := r.killable(t, cap.Options{}, sub)
		publishNumbers(t, bus, "t", testenv.Sized(1000, 400), keys)
		elapse(90 * time.Second)
		kill()
		r.again(t, cap.Options{}, sub).start(t)
		if elapse(testenv.Sized(10*time.Minute, 4*time.Minute)); keys > 0 { // a batch takes only whole key runs
			elapse(4 * time.Minute)
		}
		wantNumbers(t, j, testenv.Sized(1000, 400), keys)
	})
}

func TestPoisonMessageOfALimitedBatchFailsAlone(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j, r, crashed := newJournal(), backlogOf(t, "0", "poison", "1"), make(chan struct{}, 1)
		sub := subscribe.ToBatch("t", func(ctx context.Context, batch []string) error {
			if strings.Contains(strings.Join(batch, " "), "poison") {
				crashed <- struct{}{}
				<-ctx.Done()
				return ctx.Err()
			}
			return j.onCommit(ctx, batch...)
		}, subscribe.RateLimit(1, time.Second))
		for range 5 {
			_, kill := r.killable(t, cap.Options{}, sub)
			<-crashed
			kill()
		}
		r.again(t, cap.Options{}, sub).start(t)
		elapse(time.Minute)
		if wantNumbers(t, j, 2, 0); !strings.Contains(r.store.Records(storage.Inbox)[1].LastError, "suspected poison") {
			t.Error("the poison message has not failed")
		}
	})
}

func TestLargeLimitedBacklogDelaysNoOtherSubscription(t *testing.T) {
	t.Parallel()
	for _, locked := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			j := newJournal()
			r := running(t, cap.Options{Concurrency: 16, MaxInFlightBytes: 1 << 20, UseStorageLock: locked}, subscribe.To("u", j.handler),
				subscribe.ToBatch("t", func(context.Context, []string) error { return nil }, subscribe.RateLimit(1, time.Minute)))
			for range 1500 {
				mustDo(t, r.Publish(t.Context(), cap.NoTx, "t", strings.Repeat("x", 1024)))
			}
			elapse(5 * time.Second)
			publishNumbers(t, r, "u", 1, 0)
			elapse(100 * time.Millisecond)
			wantEntries(t, j, "0")
		})
	}
}

func TestPermitIsUsedOnlyByACallOfTheHandler(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := newJournal()
		skip := around(func(_ context.Context, m *cap.Message, next func() error) error {
			if strings.HasPrefix(m.ID, "skipped") {
				return nil
			}
			return next()
		})
		runningOnBacklog(t, cap.Options{}, subscribe.To("t", j.handler, subscribe.With(skip), subscribe.RateLimit(1, time.Hour)), append(names("skipped", 20), "a", "b")...)
		elapse(10 * time.Second)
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
		})), names("m", 10)...)
		elapse(110 * time.Second)
		if p.wantAtMost(t, 1, 10*time.Second); p.calls() != 10 {
			t.Errorf("%d calls, want 10", p.calls())
		}
	})
}

func TestUnhandledAfterCountsFromWhenTheSubscriptionDisappeared(t *testing.T) {
	t.Parallel()
	withAndWithoutKeys(t, func(t *testing.T, keys int, opts ...subscribe.Option) {
		t.Helper()
		j, options := newJournal(), cap.Options{UnhandledAfter: 3 * time.Minute}
		sub := subscribe.To("t", j.handler, append(opts, subscribe.RateLimit(1, time.Minute))...)
		r := newRig(t, cap.Options{})
		wantFailed := func(want int) {
			t.Helper()
			failed := 0
			for _, rec := range r.store.Records(storage.Inbox) {
				if rec.Status == storage.Failed {
					failed++
				}
			}
			if failed != want {
				t.Errorf("%d messages have failed, want %d", failed, want)
			}
		}
		bus, kill := r.killable(t, options, sub)
		publishNumbers(t, bus, "t", 30, keys)
		elapse(time.Second)
		r.again(t, options, subscribe.To("u", j.handler, opts...)).start(t)
		elapse(4 * time.Minute)
		kill()
		elapse(170 * time.Second)
		wantFailed(0)
		elapse(3 * time.Minute)
		wantFailed(30 - len(j.all()))
	})
}

// distantBroker takes 100 ms for a send.
type distantBroker struct{ *memqueue.Queue }

func (b distantBroker) Send(ctx context.Context, msgs []*transport.Message) []error {
	pause(100 * time.Millisecond)
	return b.Queue.Send(ctx, msgs)
}

func TestPoisonMessageInTheInboxFailsNoMessageInTheOutbox(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r, crashed := backlogOf(t, "poison"), make(chan struct{}, 1)
		opts := cap.Options{Transport: distantBroker{r.queue}, AllowUnroutable: true}
		publishNumbers(t, r, "healthy", 1, 0)
		for range 5 {
			_, kill := r.killable(t, opts, subscribe.To("t", func(ctx context.Context, _ string) error {
				crashed <- struct{}{}
				<-ctx.Done()
				return ctx.Err()
			}))
			<-crashed
			pause(10 * time.Millisecond)
			kill()
		}
		r.again(t, opts).start(t)
		if elapse(time.Minute); r.row(t, storage.Outbox).Status != storage.Succeeded {
			t.Errorf("the message was not sent: %s", r.row(t, storage.Outbox).LastError)
		}
	})
}

func TestSlowMiddlewareNeitherLowersNorExceedsARate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var p partner
		slow := around(func(_ context.Context, m *cap.Message, next func() error) error {
			if pause(80 * time.Millisecond); m.ID == "m-001" { // as for a duplicate that waits for its key
				pause(6 * time.Second)
			}
			return next()
		})
		backlogOf(t, names("m", 120)...).again(t, cap.Options{}, subscribe.To("t", p.call, subscribe.With(slow), subscribe.RateLimit(1, 100*time.Millisecond))).start(t)
		p.wantUse(t, 10*time.Second, 100)
		p.wantAtMost(t, 1, 100*time.Millisecond)
	})
}

// afterBegin is like gormstore.Handle.
func afterBegin(fn func(context.Context, string) error) func(context.Context, string) error {
	return handlercall.TxWrapper(func(ctx context.Context, s string) error {
		if _, err := storage.TxFromContext(ctx); err != nil {
			return err
		}
		return fn(ctx, s)
	})
}

// busyFor returns a storage that begins no transaction for a while.
func (r *rig) busyFor(d time.Duration) storage.Storage {
	free := time.Now().Add(d)
	return faultstore.Wrap(r.store, faultstore.Hooks{Begin: func(ctx context.Context) (storage.Tx, error) {
		pause(time.Until(free))
		return r.store.Begin(ctx)
	}})
}

func TestRateHoldsAfterAWaitForTheTransaction(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p, r := &partner{}, backlogOf(t, names("m", 10)...)
		r.again(t, cap.Options{Storage: r.busyFor(4 * time.Second)}, subscribe.To("t", afterBegin(p.call), subscribe.RateLimit(1, time.Second))).start(t)
		elapse(16 * time.Second)
		p.wantAtMost(t, 1, time.Second)
		wantAttempts(t, r, nil)
	})
}

func TestDatabaseOutageDoesNotCountTowardsUnhandledAfter(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j, r, down := newJournal(), backlogOf(t, "0", "1"), atomic.Bool{}
		limited := r.again(t, cap.Options{}, subscribe.To("t", j.handler, subscribe.RateLimit(1, time.Hour))).start(t)
		r.again(t, cap.Options{Storage: cutOff(r.store, &down, ""), UnhandledAfter: 2 * time.Minute}, subscribe.To("u", j.handler)).start(t)
		elapse(10 * time.Second)
		mustDo(t, limited.Stop(t.Context()))
		elapse(20 * time.Second)
		down.Store(true)
		elapse(3 * time.Minute)
		down.Store(false)
		elapse(time.Minute)
		r.again(t, cap.Options{}, subscribe.To("t", j.handler)).start(t)
		elapse(3 * time.Second)
		wantAttempts(t, r, nil)
	})
}

func TestCallBeforeANestedWrapperCountsOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p, r := &partner{}, backlogOf(t, names("m", 10)...)
		r.again(t, cap.Options{Storage: r.busyFor(4 * time.Second)}, subscribe.To("t", func(ctx context.Context, s string) error {
			mustDo(t, p.call(ctx, s))
			return afterBegin(newJournal().handler)(ctx, s)
		}, subscribe.RateLimit(1, time.Second))).start(t)
		elapse(16 * time.Second)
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
					pause(time.Duration(400+calls.Add(1)%2*400) * time.Millisecond)
					ctx, cancel := context.WithTimeout(ctx, 200*time.Millisecond)
					defer cancel()
					return next.Handle(ctx, m)
				})
			})), names("m", 6)...)
			elapse(40 * time.Second)
			p.wantAtMost(t, 1, interval)
			wantAttempts(t, r, nil)
		})
	}
}

package enginetest

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
)

// partner records the calls that all instances make.
type partner struct {
	takes time.Duration

	mu            sync.Mutex
	starts        []time.Time
	running, peak int
}

func (p *partner) call(ctx context.Context, _ string) error {
	p.mu.Lock()
	p.starts, p.running = append(p.starts, time.Now()), p.running+1
	p.peak = max(p.peak, p.running)
	p.mu.Unlock()
	defer func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.running--
	}()
	select {
	case <-time.After(p.takes):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (p *partner) calls() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.starts)
}

// wantUse lets d pass, and wants at least 90 % of full.
func (p *partner) wantUse(t *testing.T, d time.Duration, full int) {
	t.Helper()
	before := p.calls()
	if testrig.Elapse(d); (p.calls()-before)*10 < full*9 {
		t.Errorf("%d of %d possible calls", p.calls()-before, full)
	}
}

func (p *partner) wantAtMost(t *testing.T, n int, interval time.Duration) {
	t.Helper()
	p.mu.Lock()
	defer p.mu.Unlock()
	if interval == 0 && p.peak > n {
		t.Errorf("%d ran at once", p.peak)
	}
	for i := n; interval > 0 && i < len(p.starts); i++ {
		if d := p.starts[i].Sub(p.starts[i-n]); d < interval {
			t.Fatalf("%d starts within %s", n+1, d)
		}
	}
}

// cutOff returns a storage whose calls fail while down is set: all, or those of one method.
func cutOff(inner storage.Storage, down *atomic.Bool, method string) storage.Storage {
	return faultstore.Wrap(inner, faultstore.Hooks{Before: func(_ context.Context, c faultstore.Call) error {
		if down.Load() && strings.HasPrefix(c.Method, method) {
			return errors.New("no route to the database")
		}
		return nil
	}})
}

func TestRateHoldsWhenTheCheckOfWaitingMessagesIsSlow(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var checks atomic.Int32
		inner := testrig.NewStore()
		store := faultstore.Wrap(inner, faultstore.Hooks{List: func(ctx context.Context, f storage.Filter, p storage.Page) (storage.Listing, error) {
			if len(f.IDs) > 0 && checks.Add(1)%2 == 1 {
				time.Sleep(300 * time.Millisecond)
			}
			return inner.List(ctx, f, p)
		}})
		var p partner
		r := testrig.Running(t, cap.Options{Storage: store}, subscribe.To("t", p.call, subscribe.RateLimit(5, time.Second)))
		for _, body := range testrig.Names("m", 50) {
			testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", body))
		}
		testrig.Elapse(20 * time.Second)
		if p.wantAtMost(t, 5, time.Second); p.calls() != 50 || checks.Load() < 2 {
			t.Errorf("%d calls after %d checks", p.calls(), checks.Load())
		}
	})
}

func TestLimitHoldsAndIsUsedWhileInstancesComeAndGo(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	const phase = 20 * time.Second
	for _, c := range []struct {
		n               int
		interval, takes time.Duration
	}{
		{1, time.Second, 0},
		{10, time.Second, 100 * time.Millisecond},
		{40, 4 * time.Second, 0},
		{1, 0, 200 * time.Millisecond},
		{2, 0, 200 * time.Millisecond},
		{10, 0, time.Second},
	} {
		t.Run(fmt.Sprint(c), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				p, option, full := &partner{takes: c.takes}, subscribe.GlobalConcurrency(c.n), c.n*int(phase/max(c.takes, 1))
				if c.interval > 0 {
					option, full = subscribe.RateLimit(c.n, c.interval), c.n*int(phase/c.interval)
				}
				sub, opts := subscribe.To("t", p.call, option), cap.Options{Concurrency: 2, FallbackWindow: 3 * time.Second}
				r := testrig.Running(t, opts, sub)
				testrig.PublishNumbers(t, r, "t", 6*full, 0)
				p.wantUse(t, phase, full)

				var down atomic.Bool
				second := r.Again(t, opts, sub).Started(t)
				opts.Storage = cutOff(r.Store, &down, "")
				r.Again(t, opts, sub).Started(t)
				p.wantUse(t, phase, full)

				down.Store(true)
				testrig.Elapse(8 * time.Second)
				p.wantUse(t, phase, full)

				down.Store(false)
				testrig.MustDo(t, second.Stop(t.Context()))
				p.wantUse(t, phase, full)
				p.wantAtMost(t, c.n, c.interval)
			})
		})
	}
}

func TestHandlerIsInterruptedWhenItsPermitLapses(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var down atomic.Bool
		p, store := &partner{takes: 30 * time.Second}, testrig.NewStore()
		sub := subscribe.To("t", p.call, subscribe.GlobalConcurrency(1))
		r := testrig.Running(t, cap.Options{Storage: cutOff(store, &down, "PutEntry")}, sub)
		r.Store = store
		testrig.PublishNumbers(t, r, "t", 4, 0)
		testrig.Elapse(time.Second)
		down.Store(true)
		r.Again(t, cap.Options{}, sub).Started(t)
		testrig.Elapse(time.Minute)
		if h := r.Health(t.Context()); h.OK || !strings.Contains(fmt.Sprint(h.Stalls), "global concurrency") {
			t.Errorf("OK is %t, with the stalls %v", h.OK, h.Stalls)
		}
		down.Store(false)
		testrig.Elapse(3 * time.Minute)
		p.wantAtMost(t, 1, 0)
		wantAttempts(t, r, nil)
	})
}

func TestWaitingForALimitIsNoStallAndDelaysNoOtherSubscription(t *testing.T) {
	t.Parallel()
	for _, locked := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			p, j := &partner{}, testrig.NewJournal()
			opts := cap.Options{Concurrency: 1, MaxInboxBacklog: 100, StallTimeout: 20 * time.Second, UseStorageLock: locked}
			subs := []subscribe.Subscription{subscribe.To("t", p.call, subscribe.RateLimit(2, time.Hour)), subscribe.To("u", j.Handler)}
			r := testrig.Running(t, opts, subs...)
			testrig.PublishNumbers(t, r, "t", 1500, 0)
			testrig.Elapse(time.Second)
			testrig.PublishNumbers(t, r, "u", 1, 0)
			testrig.Elapse(time.Second)
			wantEntries(t, j, "0")
			for _, bus := range []*testrig.Rig{r, r.Again(t, opts, subs...).Started(t)} {
				bus.Health(t.Context())
				if testrig.Elapse(30 * time.Second); !bus.Health(t.Context()).OK || p.calls() != 2 {
					t.Errorf("%d calls; %q", p.calls(), bus.Health(t.Context()).Reasons)
				}
			}
		})
	}
}

func TestRateLimitOutlastsARestart(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := &partner{}
		sub := subscribe.To("t", p.call, subscribe.RateLimit(4, 100*time.Second))
		r := testrig.Running(t, cap.Options{}, sub)
		testrig.PublishNumbers(t, r, "t", 2, 0)
		testrig.Elapse(50 * time.Second)
		testrig.PublishNumbers(t, r, "t", 10, 0)
		testrig.Elapse(40 * time.Second)
		testrig.MustDo(t, r.Stop(t.Context()))
		r.Again(t, cap.Options{}, sub).Started(t)
		if testrig.Elapse(20 * time.Second); p.calls() != 6 {
			t.Errorf("%d calls, want 4 and the 2 whose permits are free again", p.calls())
		}
		p.wantAtMost(t, 4, 100*time.Second)
	})
}

func TestBothLimitsHoldForEveryCallOfABatchHandler(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := &partner{takes: 300 * time.Millisecond}
		var handlers struct {
			Call subscribe.OnBatch[string] `cap:"t,batch=8/0s,ratelimit=5/2s,globalconcurrency=2,retries=1"`
		}
		handlers.Call = func(ctx context.Context, batch []string) error {
			if err := p.call(ctx, ""); err != nil || strings.Contains(strings.Join(batch, " "), "33") {
				return errors.New("refused")
			}
			return nil
		}
		subs, err := subscribe.Tagged(&handlers)
		testrig.MustDo(t, err)
		r := testrig.Running(t, cap.Options{}, subs...)
		r.Again(t, cap.Options{}, subs...).Started(t)
		testrig.PublishNumbers(t, r, "t", 100, 0)
		testrig.Elapse(time.Minute)
		p.wantAtMost(t, 2, 0)
		p.wantAtMost(t, 5, 2*time.Second)
		wantAttempts(t, r, map[string]int{"33": 1})
	})
}

func TestLimitStartsMessagesInTheOrderOfWaiting(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		r := testrig.Running(t, cap.Options{Concurrency: 8}, subscribe.To("t", j.Handler, subscribe.RateLimit(1, time.Second)))
		var want []string
		for i := range 8 {
			want = append(want, strconv.Itoa(i))
			testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", want[i]))
			testrig.Elapse(100 * time.Millisecond)
		}
		testrig.Elapse(10 * time.Second)
		wantEntries(t, j, want...)
	})
}

func TestLimitedBatchesAreFullWhileMessagesWait(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var handled atomic.Int64
		r := testrig.Running(t, cap.Options{Concurrency: 2}, subscribe.ToBatch("t", func(_ context.Context, batch []string) error {
			handled.Add(int64(len(batch)))
			return nil
		}, subscribe.Batch(20, time.Millisecond), subscribe.RateLimit(1, 2*time.Second)))
		testrig.PublishNumbers(t, r, "t", 600, 0)
		testrig.Elapse(20 * time.Second)
		before := handled.Load()
		if testrig.Elapse(21 * time.Second); handled.Load()-before < 180 {
			t.Errorf("ten calls had %d messages, want about 200", handled.Load()-before)
		}
	})
}

func TestRateLimitRefusesSharedTx(t *testing.T) {
	t.Parallel()
	s := subscribe.To("t", testrig.NewJournal().Handler, subscribe.RateLimit(1, time.Second), subscribe.SharedTx(2))
	if err := s.Validate(); err == nil || !strings.Contains(err.Error(), "SharedTx and RateLimit") {
		t.Errorf("got %v", err)
	}
}

func TestClaimThatCouldNotBeDeletedDoesNotBlockItsInstance(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var down atomic.Bool
		p, opts := &partner{}, cap.Options{FallbackWindow: time.Minute}
		opts.Storage = cutOff(memstore.New(memstore.Config{}), &down, "DeleteEntry")
		r := testrig.Running(t, opts, subscribe.To("t", p.call, subscribe.GlobalConcurrency(1)))
		down.Store(true)
		for calls := 1; calls <= 2; calls++ {
			testrig.PublishNumbers(t, r, "t", 1, 0)
			if testrig.Elapse(3 * time.Second); p.calls() != calls {
				t.Fatalf("%d calls, want %d", p.calls(), calls)
			}
			down.Store(false)
		}
	})
}

func TestRateFollowsTheConcurrencyFromInstanceToInstance(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	synctest.Test(t, func(t *testing.T) {
		p, opts := &partner{takes: 10 * time.Millisecond}, cap.Options{}
		sub := subscribe.To("t", p.call, subscribe.RateLimit(10, time.Second), subscribe.GlobalConcurrency(1))
		r := testrig.Running(t, opts, sub)
		r.Again(t, opts, sub).Started(t)
		r.Again(t, opts, sub).Started(t)
		testrig.PublishNumbers(t, r, "t", 700, 0)
		p.wantUse(t, time.Minute, 600)
		p.wantAtMost(t, 10, time.Second)
	})
}

package connlimit_test

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/internal/sqltx/pool/connlimit"
)

// peak makes n calls at once that each take d, and returns the most that ran together.
func peak(ctx context.Context, n int, d time.Duration) (most int) {
	var mu sync.Mutex
	var calls sync.WaitGroup
	running := 0
	add := func(n int) {
		mu.Lock()
		defer mu.Unlock()
		running += n
		most = max(most, running)
	}
	for range n {
		calls.Go(func() {
			_ = connlimit.Do(ctx, func() error {
				add(1)
				time.Sleep(d)
				add(-1)
				return nil
			})
		})
	}
	calls.Wait()
	return most
}

func TestShortCallsStayWithinTheLimit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		limited := connlimit.New(3).Context(t.Context())
		for ctx, want := range map[context.Context]int{limited: 3, connlimit.Exempt(limited): 20, connlimit.New(-1).Context(t.Context()): 20, t.Context(): 20} {
			if got := peak(ctx, 20, 10*time.Millisecond); got != want {
				t.Errorf("%d calls ran at once, want %d", got, want)
			}
		}
	})
}

func TestBlockedCallsRaiseTheLimitForAMinute(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, unlock := connlimit.New(3).Context(t.Context()), make(chan struct{})
		var started atomic.Int64
		var calls sync.WaitGroup
		for range 10 {
			calls.Go(func() { _ = connlimit.Do(ctx, func() error { started.Add(1); <-unlock; return nil }) })
		}
		if time.Sleep(1100 * time.Millisecond); started.Load() != 7 {
			t.Errorf("%d calls have started after a second, want 3 and 4 more", started.Load())
		}
		short, cancel := context.WithTimeout(ctx, time.Millisecond)
		defer cancel()
		if err := connlimit.Do(short, func() error { return nil }); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a call whose context ends while it waits returns %v", err)
		}
		close(unlock)
		calls.Wait()
		time.Sleep(time.Minute)
		peak(ctx, 20, time.Millisecond)
		if got := peak(ctx, 20, time.Millisecond); got != 3 {
			t.Errorf("a minute later, %d calls run at once", got)
		}
	})
}

// Health has three seconds, and the limit alone would need longer to get past the blocked calls.
func TestCallKeepsMostOfItsTimeBehindManyBlockedOnes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, unlock := connlimit.New(3).Context(t.Context()), make(chan struct{})
		var calls sync.WaitGroup
		for range 40 {
			calls.Go(func() { _ = connlimit.Do(ctx, func() error { <-unlock; return nil }) })
		}
		time.Sleep(100 * time.Millisecond)
		probe, cancel := context.WithTimeout(ctx, 3*time.Second)
		defer cancel()
		start := time.Now()
		if err := connlimit.Do(probe, func() error { return nil }); err != nil || time.Since(start) > 750*time.Millisecond {
			t.Errorf("after %v: %v", time.Since(start), err)
		}
		close(unlock)
		calls.Wait()
	})
}

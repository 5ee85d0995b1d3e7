package compare

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// warm is how many times each worker does the work before it counts.
const warm = 20

// loop lets workers do f one time after another for a while, and returns the rate
// and how long one took.
func loop(ctx context.Context, workers int, long time.Duration, f func(ctx context.Context) error) (measure, error) {
	if err := work(workers, func() error {
		for range warm {
			if err := f(ctx); err != nil {
				return err
			}
		}
		return nil
	}); err != nil {
		return measure{}, err
	}
	var mu sync.Mutex
	var all []time.Duration
	begun, cpu := time.Now(), processorTime()
	err := work(workers, func() error {
		var took []time.Duration
		for time.Since(begun) < long {
			at := time.Now()
			if err := f(ctx); err != nil {
				return err
			}
			took = append(took, time.Since(at))
		}
		mu.Lock()
		all = append(all, took...)
		mu.Unlock()
		return nil
	})
	if err != nil {
		return measure{}, err
	}
	m := measure{messages: len(all), rate: float64(len(all)) / time.Since(begun).Seconds()}
	m.cpu = (processorTime() - cpu) / time.Duration(max(len(all), 1))
	m.p50, m.p99 = quantiles(all)
	return m, nil
}

// work runs f in each worker, and returns the first error.
func work(workers int, f func() error) error {
	errs := make([]error, workers)
	var wg sync.WaitGroup
	for i := range workers {
		wg.Go(func() { errs[i] = f() })
	}
	wg.Wait()
	return errors.Join(errs...)
}

func quantiles(all []time.Duration) (p50, p99 time.Duration) {
	if len(all) == 0 {
		return 0, 0
	}
	slices.Sort(all)
	return all[len(all)/2], all[len(all)*99/100]
}

// timed measures one piece of work on n messages.
func timed(n int, f func() error) (measure, error) {
	begun, cpu := time.Now(), processorTime()
	if err := f(); err != nil {
		return measure{}, err
	}
	took := time.Since(begun)
	return measure{messages: n, rate: float64(n) / took.Seconds(), cpu: (processorTime() - cpu) / time.Duration(n)}, nil
}

// look is how often something is asked for that does not tell by itself.
const look = 3 * time.Millisecond

// until asks done again and again.
func until(ctx context.Context, done func() (bool, error)) error {
	ctx, cancel := context.WithTimeoutCause(ctx, 10*time.Minute, errors.New("it is not done after 10 minutes"))
	defer cancel()
	tick := time.NewTicker(look)
	defer tick.Stop()
	for {
		if is, err := done(); err != nil || is {
			return err
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// tally counts to a number.
type tally struct {
	left atomic.Int64
	done chan struct{}
}

func newTally(n int) *tally {
	t := &tally{done: make(chan struct{})}
	t.left.Store(int64(n))
	return t
}

func (t *tally) add(n int) {
	if left := t.left.Add(-int64(n)); left <= 0 && left+int64(n) > 0 {
		close(t.done)
	}
}

func (t *tally) wait(ctx context.Context) error {
	select {
	case <-t.done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(10 * time.Minute):
		return errors.New("it is not done after 10 minutes")
	}
}

// processorTime is what this process has used.
func processorTime() time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		return 0
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

package enginetest

import (
	"context"
	"runtime"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/subscribe"
)

func TestWaitingHandlersGetSixteenWorkers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		started, release := testrig.NewJournal(), make(chan struct{})
		defer close(release)
		r := testrig.Running(t, cap.Options{}, subscribe.To("t", func(_ context.Context, body string) error {
			started.Add(body)
			<-release
			return nil
		}))
		want := max(16, runtime.NumCPU())
		testrig.PublishNumbers(t, r, "t", 3*want, 0)
		testrig.Elapse(2 * time.Second)
		if n := len(started.All()); n != want {
			t.Errorf("%d handlers run, want %d", n, want)
		}
	})
}

func TestDefaultTimeoutDoublesWithEachRetry(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		opts []subscribe.Option
		want []string
	}{
		"default": {want: []string{"30m0s", "1h0m0s", "2h0m0s"}},
		"set":     {opts: []subscribe.Option{subscribe.Timeout(time.Hour)}, want: []string{"1h0m0s", "1h0m0s", "1h0m0s"}},
	} {
		synctest.Test(t, func(t *testing.T) {
			lasted := testrig.NewJournal()
			r := testrig.Running(t, cap.Options{FailedRetryCount: 3, PollInterval: 10 * time.Second}, subscribe.To("t", func(ctx context.Context, _ string) error {
				begun := time.Now()
				<-ctx.Done()
				lasted.Add(time.Since(begun).String())
				return ctx.Err()
			}, c.opts...))
			testrig.PublishNumbers(t, r, "t", 1, 0)
			testrig.Elapse(4 * time.Hour)
			if got := lasted.All(); !slices.Equal(got, c.want) {
				t.Errorf("%s: the attempts took %q, want %q", name, got, c.want)
			}
		})
	}
}

func TestSixteenInstancesWithDefaultOptionsReachFifteenTimesTheRate(t *testing.T) {
	t.Parallel()
	workers := max(16, runtime.NumCPU())
	for name, keys := range map[string]int{"without keys": 0, "with keys": 1 << 30} {
		synctest.Test(t, func(t *testing.T) {
			var done atomic.Int64
			r := testrig.New(t, cap.Options{})
			for range 16 {
				r = r.Again(t, cap.Options{}, subscribe.To("t", func(context.Context, string) error {
					testrig.Pause(time.Second)
					done.Add(1)
					return nil
				})).Started(t)
			}
			testrig.Elapse(10 * time.Second) // they learn of each other
			testrig.PublishNumbers(t, r, "t", 16*workers*10, keys)
			testrig.Elapse(3500 * time.Millisecond)
			before := done.Load()
			testrig.Elapse(5 * time.Second)
			if times := float64(done.Load()-before) / float64(5*workers); times < 15 {
				t.Errorf("%s: %.1f times the rate of one instance", name, times)
			}
		})
	}
}

func TestTimedComputingHandlersGetAboutAWorkerForEachCPU(t *testing.T) { //nolint:paralleltest // it measures real time
	testenv.Timed(t)
	cpus := runtime.NumCPU()
	if cpus > 8 {
		t.Skip("the default workers do not exceed the CPUs by much")
	}
	var running, sum, calls atomic.Int64
	var stopped atomic.Bool
	defer stopped.Store(true)
	r := testrig.Running(t, cap.Options{}, subscribe.To("t", func(context.Context, string) error {
		sum.Add(running.Add(1))
		calls.Add(1)
		defer running.Add(-1)
		for end := time.Now().Add(50 * time.Millisecond); time.Now().Before(end) && !stopped.Load(); {
			_ = strconv.Itoa(cpus)
		}
		return nil
	}))
	testrig.PublishNumbers(t, r, "t", 5000, 0)
	op := r.MustOperator(t)
	testwait.Eventually(t, "the instance reports its limit", func() bool {
		instances, err := op.Instances(t.Context())
		testrig.MustDo(t, err)
		w := operator.Stats{Instances: instances}.Workers(operator.SubscriptionID{Group: "test", Subscriber: "t"})
		return w.Total == 16 && w.WithoutCPU >= 16-2*cpus && w.Busy+w.WithoutCPU <= w.Total
	})
	if mean := float64(sum.Load()) / float64(calls.Load()); mean > 1.5*float64(cpus) {
		t.Errorf("%.1f handlers ran at once on %d CPUs", mean, cpus)
	}
	if h := r.Health(t.Context()); len(h.Notes) > 0 {
		t.Errorf("the notes are %q", h.Notes)
	}
}

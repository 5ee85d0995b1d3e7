package bustest

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/captest"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/subscribe"
)

func TestInterruptedReplayResumes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const messages = 1040
		var calls atomic.Int64
		bus := captest.New(t, subscribe.To("order", func(context.Context, int) error {
			calls.Add(1)
			return nil
		}))
		for i := range messages {
			if err := bus.Publish(t.Context(), cap.NoTx, "order", i); err != nil {
				t.Fatal(err)
			}
		}
		op, err := bus.Operator()
		if err != nil {
			t.Fatal(err)
		}
		// replay is that of the command line with --since, which counts first.
		replay := func(ctx context.Context, since time.Duration, b operator.Bulk) (operator.Result, error) {
			captest.Drain(t, bus) //nolint:contextcheck // it uses the test's
			time.Sleep(time.Minute)
			f := operator.Filter{Box: operator.Received, Topic: "order", AddedFrom: time.Now().Add(-since)}
			counted, err := op.Replay(ctx, f, operator.Bulk{DryRun: true, Most: b.Most})
			if err != nil || b.DryRun {
				return counted, err
			}
			return op.Replay(ctx, f, operator.Bulk{ConfirmReplay: true, Most: counted.Done, Through: counted.Through, Progress: b.Progress})
		}
		want := func(what string, done int, resumes bool) func(operator.Result, error) {
			return func(r operator.Result, err error) {
				t.Helper()
				if err != nil || r.Done != done || r.Resumes.IsZero() == resumes {
					t.Fatalf("%s: %d messages, resuming %v, %v; want %d", what, r.Done, r.Resumes, err, done)
				}
			}
		}

		ctx, interrupt := context.WithCancel(t.Context())
		defer interrupt()
		first, err := replay(ctx, 2*time.Hour, operator.Bulk{Progress: operator.ProgressFunc(func(soFar operator.Result) {
			if soFar.Done > 0 {
				interrupt()
			}
		})})
		if !errors.Is(err, context.Canceled) || first.Done == 0 || first.Done == messages {
			t.Fatalf("the first run has replayed %d messages: %v", first.Done, err)
		}
		want("a longer period", messages, false)(replay(t.Context(), 20*time.Hour, operator.Bulk{DryRun: true}))
		want("a few more", 10, true)(replay(t.Context(), 2*time.Hour, operator.Bulk{Most: 10}))
		want("the rest", messages-first.Done-10, true)(replay(t.Context(), 2*time.Hour, operator.Bulk{}))
		captest.Drain(t, bus)
		if calls.Load() != 2*messages {
			t.Fatalf("%d calls, want each of %d messages twice", calls.Load(), messages)
		}
		want("a second replay", messages, false)(replay(t.Context(), 2*time.Hour, operator.Bulk{}))
	})
}

func TestReplayOfTheNextPeriodDoesNotEndAnInterruptedOne(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const messages = 540
		bus := captest.New(t, subscribe.To("order", func(context.Context, int) error { return nil }))
		op, err := bus.Operator()
		if err != nil {
			t.Fatal(err)
		}
		period := func(count int) operator.Filter {
			from := time.Now()
			for i := range count {
				if err := bus.Publish(t.Context(), cap.NoTx, "order", i); err != nil {
					t.Fatal(err)
				}
			}
			time.Sleep(30 * time.Minute)
			return operator.Filter{Box: operator.Received, Topic: "order", AddedFrom: from, AddedBefore: time.Now()}
		}
		earlier := period(messages)
		later := period(1)

		ctx, interrupt := context.WithCancel(t.Context())
		defer interrupt()
		first, _ := op.Replay(ctx, earlier, operator.Bulk{ConfirmReplay: true, Progress: operator.ProgressFunc(func(soFar operator.Result) {
			if soFar.Done > 0 {
				interrupt()
			}
		})})
		captest.Drain(t, bus)
		if r, err := op.Replay(t.Context(), later, operator.Bulk{ConfirmReplay: true}); err != nil || r.Done != 1 || !r.Resumes.IsZero() {
			t.Errorf("the next period: %d messages, resuming %v, %v", r.Done, r.Resumes, err)
		}
		if r, err := op.Replay(t.Context(), earlier, operator.Bulk{ConfirmReplay: true}); err != nil || r.Done == 0 || first.Done+r.Done != messages {
			t.Errorf("%d and then %d of %d messages were replayed: %v", first.Done, r.Done, messages, err)
		}
	})
}

package enginetest

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

// arrivals records when, since it was made, each payload was handled.
func arrivals(t *testing.T, opts cap.Options) (*testrig.Rig, *testrig.Journal, func() []time.Duration) {
	t.Helper()
	begun, j := time.Now(), testrig.NewJournal()
	var at []time.Duration
	r := testrig.Running(t, opts, subscribe.To("t", func(ctx context.Context, s string) error {
		at = append(at, time.Since(begun)) // one handler at a time
		return j.Handler(ctx, s)
	}, subscribe.Concurrency(1)))
	return r, j, func() []time.Duration { return at }
}

func TestDelayedMessagesLeaveInTimeAndNotBefore(t *testing.T) {
	t.Parallel()
	const slack = 100 * time.Millisecond
	long := testenv.Sized(time.Hour, 15*time.Minute)
	for name, c := range map[string]struct {
		opt  func() cap.PublishOption
		want time.Duration
	}{
		"no delay":         {func() cap.PublishOption { return cap.WithDelay(0) }, 0},
		"delay":            {func() cap.PublishOption { return cap.WithDelay(90 * time.Second) }, 90 * time.Second},
		"short delay":      {func() cap.PublishOption { return cap.WithDelay(70 * time.Millisecond) }, 70 * time.Millisecond},
		"due":              {func() cap.PublishOption { return cap.WithDueAt(time.Now().Add(long)) }, long},
		"due, elsewhere":   {func() cap.PublishOption { return cap.WithDueAt(time.Now().Add(long).In(time.FixedZone("", 3600))) }, long},
		"due long ago":     {func() cap.PublishOption { return cap.WithDueAt(time.Now().Add(-time.Hour)) }, 0},
		"due in antiquity": {func() cap.PublishOption { return cap.WithDueAt(time.Date(-400_000, 1, 1, 0, 0, 0, 0, time.UTC)) }, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				// The scan alone would be late.
				r, j, at := arrivals(t, cap.Options{PollInterval: 10 * time.Minute, FallbackWindow: time.Hour})
				synctest.Wait()
				if err := r.Publish(t.Context(), cap.NoTx, "t", name, c.opt()); err != nil {
					t.Fatal(err)
				}
				testrig.Elapse(2 * long)
				if got := j.All(); len(got) != 1 {
					t.Fatalf("handled %d times, want once", len(got))
				}
				if d := at()[0] - c.want; d < 0 || d > slack {
					t.Errorf("handled after %s, want within %s of %s", at()[0], slack, c.want)
				}
			})
		})
	}
}

func TestADelayedMessageIsDelayedUntilItIsTried(t *testing.T) {
	t.Parallel()
	r := testrig.New(t, cap.Options{})
	if err := r.Publish(t.Context(), cap.NoTx, "t", 1, cap.WithDelay(time.Hour)); err != nil {
		t.Fatal(err)
	}
	if rec := r.Row(t, storage.Outbox); rec.Status != storage.Delayed {
		t.Errorf("status %v, want delayed", rec.Status)
	}
}

func TestDelaysHoldAcrossARestart(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		begun, j := time.Now(), testrig.NewJournal()
		r := testrig.New(t, cap.Options{}, subscribe.To("t", j.Handler))
		if err := r.Publish(t.Context(), cap.NoTx, "t", "late", cap.WithDelay(time.Hour)); err != nil {
			t.Fatal(err)
		}
		for range 3 {
			if err := r.Start(t.Context()); err != nil {
				t.Fatal(err)
			}
			testrig.Elapse(10 * time.Minute)
			if err := r.Stop(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		if got := j.All(); len(got) > 0 {
			t.Fatalf("handled before its time: %v", got)
		}
		r.Started(t)
		j.Wait(t, 0)
		testrig.Elapse(31 * time.Minute)
		if got := j.All(); !slices.Equal(got, []string{"late"}) {
			t.Errorf("handled %v by %s, want it once", got, time.Since(begun))
		}
	})
}

func TestManyDelaysInOneTransaction(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r, j, at := arrivals(t, cap.Options{})
		err := r.InTx(t.Context(), func(ctx context.Context, tx cap.Tx) error {
			return r.PublishMany(ctx, tx,
				cap.Outgoing{Topic: "t", Msg: "third", Opts: []cap.PublishOption{cap.WithDelay(3 * time.Minute)}},
				cap.Outgoing{Topic: "t", Msg: "first"},
				cap.Outgoing{Topic: "t", Msg: "second", Opts: []cap.PublishOption{cap.WithDelay(time.Minute)}})
		})
		if err != nil {
			t.Fatal(err)
		}
		testrig.Elapse(10 * time.Minute)
		if got := j.All(); !slices.Equal(got, []string{"first", "second", "third"}) {
			t.Fatalf("handled %v", got)
		}
		for i, want := range []time.Duration{0, time.Minute, 3 * time.Minute} {
			if d := at()[i] - want; d < 0 || d > time.Second {
				t.Errorf("%s handled after %s, want %s", j.All()[i], at()[i], want)
			}
		}
	})
}

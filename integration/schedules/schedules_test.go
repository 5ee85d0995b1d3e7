// Package schedules tests timers and recurring messages on the databases.
package schedules

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/captest"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

func TestMain(m *testing.M) { harness.Main(m, nil) }

func eachStore(t *testing.T, test func(t *testing.T, store harness.Store)) {
	t.Helper()
	harness.EachDatabase(t, func(t *testing.T, kind string) {
		t.Helper()
		test(t, harness.OpenAnyStore(t, kind, harness.NewDSN(t, kind), 12))
	})
}

func TestAdvance(t *testing.T) {
	t.Parallel()
	eachStore(t, func(t *testing.T, store harness.Store) {
		t.Helper()
		var j harness.Journal
		record := func(_ context.Context, s string) error { j.Add(s); return nil }
		// An occurrence is half a day away, whenever the test runs.
		cron := fmt.Sprintf("0 %d * * *", (time.Now().UTC().Hour()+12)%24)
		bus := captest.NewWith(t, func(o *cap.Options) {
			o.Storage, o.Timers, o.FailedRetryCount, o.ImmediateRetries, o.FailedRetryInterval = store, true, 3, -1, 25*time.Hour
			o.Schedules = []cap.Schedule{{Name: "nightly", Cron: cron, Topic: "t", Payload: "night"}}
		}, subscribe.To("t", record), subscribe.To("flaky", func(ctx context.Context, _ int) error {
			if info, _ := cap.InfoFromContext(ctx); info.Attempt < 3 {
				return errors.New("not yet")
			}
			return record(ctx, "retried")
		}, subscribe.Ordered()))
		publish := func(topic string, msg any, opts ...cap.PublishOption) {
			harness.Must(t, bus.Publish(t.Context(), cap.NoTx, topic, msg, opts...))
		}
		publish("flaky", 1, cap.WithKey("k"))
		publish("t", "replaced", cap.WithTimer("cart"), cap.WithDelay(2*time.Hour))
		publish("t", "delayed", cap.WithDueAt(time.Now().Add(30*time.Hour)))
		captest.Advance(t, bus, time.Hour)
		publish("t", "timer", cap.WithTimer("cart"), cap.WithDelay(2*time.Hour))
		captest.Advance(t, bus, 49*time.Hour)
		captest.RequireHandled(t, bus)
		if got, want := j.Entries(), []string{"timer", "night", "delayed", "night", "retried"}; !slices.Equal(got, want) {
			t.Errorf("handled %q, want %q", got, want)
		}
	})
}

func TestInstancesShareASchedule(t *testing.T) {
	t.Parallel()
	eachStore(t, func(t *testing.T, store harness.Store) {
		t.Helper()
		var j harness.Journal
		queue := memqueue.New(memqueue.Config{})
		for range 3 {
			harness.StartBus(t, store, queue, func(o *cap.Options) {
				o.SucceedMessageExpiredAfter, o.FallbackWindow = -1, harness.Never
				o.Schedules = []cap.Schedule{{Name: "tick", Every: time.Second, Topic: "tick", Key: "tick"}}
			}, harness.WithSubscriptions(harness.Subscribe("tick", func(ctx context.Context, _ struct{}) error {
				at, _ := cap.ScheduledTime(ctx)
				j.Add(at.Format(time.RFC3339Nano))
				return nil
			}, subscribe.Ordered())))
		}
		j.Wait(t, 3)
		got := j.Entries()
		first, _ := time.Parse(time.RFC3339, got[0])
		for i, at := range got {
			if at != first.Add(time.Duration(i)*time.Second).Format(time.RFC3339) {
				t.Fatalf("handled %q", got)
			}
		}
	})
}

// The delay is so short that the publishers race with the dispatcher and with the cleanup of names.
func TestLastUpdateOfATimerIsNeverLost(t *testing.T) {
	t.Parallel()
	eachStore(t, func(t *testing.T, store harness.Store) {
		t.Helper()
		var j harness.Journal
		bus := harness.StartBus(t, store, memqueue.New(memqueue.Config{}), func(o *cap.Options) {
			o.Timers, o.SucceedMessageExpiredAfter, o.CollectorCleaningInterval, o.FallbackWindow = true, -1, 10*time.Millisecond, harness.Never
		}, harness.WithSubscriptions(harness.Subscribe("t", func(_ context.Context, s string) error { j.Add(s); return nil })))
		const names, updates = 4, 20
		cancelled := make([][]string, names)
		harness.Concurrently(names, names, func(n int) {
			name := fmt.Sprint("timer ", n)
			for i := range updates {
				body := fmt.Sprint(name, " update ", i)
				if err := bus.Publish(t.Context(), cap.NoTx, "t", body, cap.WithTimer(name), cap.WithDelay(time.Duration(i)*time.Millisecond)); err != nil {
					t.Error(err)
				}
				if i%3 == 0 {
					if deleted, err := bus.CancelTimer(t.Context(), cap.NoTx, name); err != nil {
						t.Error(err)
					} else if deleted {
						cancelled[n] = append(cancelled[n], body)
					}
				}
			}
		})
		for n := range names {
			testwait.Eventually(t, "the last update fires", func() bool { return j.Count(fmt.Sprint("timer ", n, " update ", updates-1)) == 1 })
		}
		harness.WaitStoreIdle(t, store)
		for _, body := range slices.Concat(cancelled...) {
			if j.Count(body) > 0 {
				t.Errorf("%s was cancelled, and has fired", body)
			}
		}
	})
}

func TestTableExistsOnlyWhereItIsUsed(t *testing.T) {
	t.Parallel()
	eachStore(t, func(t *testing.T, store harness.Store) {
		t.Helper()
		queue, timers := memqueue.New(memqueue.Config{}), func(o *cap.Options) { o.Timers = true }
		op, err := harness.StartBus(t, store, queue).Operator()
		harness.Must(t, err)
		if list, err := op.Schedules(t.Context()); err != nil || len(list) > 0 {
			t.Errorf("without the table, the schedules are %v, %v", list, err)
		}
		bus := harness.NewBus(t, store, queue, timers, func(o *cap.Options) { o.SkipMigrations = true })
		if err := bus.Start(t.Context()); !errors.Is(err, storage.ErrNoSchedules) {
			t.Errorf("Start: %v", err)
		}
		if err := bus.Publish(t.Context(), cap.NoTx, "t", 1, cap.WithTimer("a")); !errors.Is(err, storage.ErrNoSchedules) {
			t.Errorf("Publish: %v", err)
		}
		harness.Must(t, bus.Migrate(t.Context()))
		harness.Start(t, bus)
		harness.Must(t, store.Check(t.Context()))
	})
}

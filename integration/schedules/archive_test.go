package schedules

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

// The test sets the schedule's clock and decides which leases count, so it waits for neither.
func TestCutOffInstancePublishesArchivedDowntimes(t *testing.T) {
	t.Parallel()
	eachStore(t, func(t *testing.T, store harness.Store) {
		t.Helper()
		const downtimes = 35 // two archived rows, and one downtime in the schedule's own
		var (
			hour, archiveReads atomic.Int64
			cutOff             atomic.Bool
			j                  harness.Journal
		)
		began, queue := time.Now().Truncate(time.Hour), memqueue.New(memqueue.Config{})
		read := func(ctx context.Context) ([]storage.ScheduleRecord, time.Time, error) {
			now := began.Add(time.Duration(hour.Load())*time.Hour + time.Minute)
			records, _, err := store.Schedules(ctx)
			return records, now, err
		}
		hourly := func(o *cap.Options) {
			o.FallbackWindow, o.Schedules = harness.Never, []cap.Schedule{{Name: "job", Every: time.Hour, Topic: "job", Key: "job"}}
		}
		harness.StartBus(t, faultstore.Wrap(store, faultstore.Hooks{
			Schedules: func(ctx context.Context) ([]storage.ScheduleRecord, time.Time, error) {
				records, now, err := read(ctx)
				if cutOff.Load() {
					return nil, now, errors.New("connection refused")
				}
				return records, now, err
			},
			ArchivedSchedule: func(ctx context.Context, name string) ([]byte, error) {
				archiveReads.Add(1)
				return store.ArchivedSchedule(ctx, name)
			},
		}), queue, harness.WithSubscriptions(harness.Subscribe("job", func(ctx context.Context, _ struct{}) error {
			at, _ := cap.ScheduledTime(ctx)
			j.Add(at.Sub(began).String())
			return nil
		}, subscribe.Ordered())), hourly)
		op, err := harness.NewBus(t, store, queue).Operator()
		harness.Must(t, err)
		advanced := func() bool {
			list, err := op.Schedules(t.Context())
			return err == nil && len(list) == 1 && list[0].NextRun.Sub(began) > time.Duration(hour.Load())*time.Hour
		}
		testwait.Eventually(t, "the schedule is stored", advanced)

		cutOff.Store(true)
		for range downtimes {
			hour.Add(2)
			earlier, err := store.LiveOwners(t.Context())
			harness.Must(t, err)
			other := harness.StartBus(t, faultstore.Wrap(store, faultstore.Hooks{Schedules: read, LiveOwners: func(ctx context.Context) ([]int64, error) {
				live, err := store.LiveOwners(ctx)
				return slices.DeleteFunc(live, func(owner int64) bool { return slices.Contains(earlier, owner) }), err
			}}), queue, hourly, func(o *cap.Options) { o.SkipMigrations = true })
			testwait.Eventually(t, "the missed occurrence is published", advanced)
			harness.Stop(t, other)
		}
		expect := func(step int) {
			j.Wait(t, 2*downtimes/step)
			harness.WaitStoreIdle(t, store)
			var want []string
			for h := step; h <= 2*downtimes; h += step {
				want = append(want, (time.Duration(h) * time.Hour).String())
			}
			slices.Sort(want)
			if got := slices.Sorted(slices.Values(j.Entries())); !slices.Equal(got, want) {
				t.Fatalf("handled %q, want %q", got, want)
			}
		}
		expect(2)
		cutOff.Store(false)
		expect(1)
		if n := archiveReads.Load(); n < 2 {
			t.Errorf("%d archived rows were read, want 2", n)
		}
	})
}

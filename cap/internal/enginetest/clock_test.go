package enginetest

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

func TestNoOccurrenceRunsEarlyAfterTheClockIsSetBack(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const warning = "clock is behind"
		var ahead atomic.Int64
		now := func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
		r, opts, j, log := testrig.New(t, cap.Options{}), every(time.Minute, ""), testrig.NewJournal(), &testrig.LockedBuffer{}
		opts.Logger, opts.PollInterval = logTo(log), 7*time.Second
		store := r.Store
		opts.Storage = faultstore.Wrap(store, faultstore.Hooks{Schedules: func(ctx context.Context) ([]storage.ScheduleRecord, time.Time, error) {
			records, _, err := store.Schedules(ctx)
			return records, now(), err
		}})
		sub := subscribe.To("job.due", func(ctx context.Context, _ string) error {
			at, _ := cap.ScheduledTime(ctx)
			j.Add(at.Format("4:05") + " at " + now().UTC().Format("4:05"))
			return nil
		})
		for _, offset := range []time.Duration{0, 3 * time.Minute, 0} {
			testrig.MustDo(t, r.Stop(t.Context()))
			ahead.Store(int64(offset))
			r = r.Again(t, opts, sub).Started(t)
			testrig.Elapse(10 * time.Second)
		}
		j.Is(t, "3:00 at 3:10")
		testrig.WantOneWith(t, r.Health(t.Context()).Notes, warning)
		if _, s := scheduleOf(t, r); s.NextRun.Minute() != 1 {
			t.Errorf("the next run is at %s", s.NextRun)
		}

		testrig.Elapse(4 * time.Minute)
		if got, want := j.All(), []string{"3:00 at 3:10", "1:00 at 1:00", "2:00 at 2:00", "4:00 at 4:00"}; !slices.Equal(got, want) {
			t.Errorf("handled %q, want %q", got, want)
		}
		if notes := r.Health(t.Context()).Notes; len(notes) > 0 || strings.Count(log.String(), warning) != 1 {
			t.Errorf("after the clock has caught up, the notes are %q, and the log is:\n%s", notes, log)
		}
	})
}

package cap_test

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/faultstore"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

func TestNoOccurrenceRunsEarlyAfterTheClockIsSetBack(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const warning = "clock is behind"
		var ahead atomic.Int64
		now := func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
		r, opts, j, log := newRig(t, cap.Options{}), every(time.Minute, ""), newJournal(), &lockedBuffer{}
		opts.Logger, opts.PollInterval = logTo(log), 7*time.Second
		store := r.store
		opts.Storage = faultstore.Wrap(store, faultstore.Hooks{Schedules: func(ctx context.Context) ([]storage.ScheduleRecord, time.Time, error) {
			records, _, err := store.Schedules(ctx)
			return records, now(), err
		}})
		sub := subscribe.To("job.due", func(ctx context.Context, _ string) error {
			at, _ := cap.ScheduledTime(ctx)
			j.add(at.Format("4:05") + " at " + now().UTC().Format("4:05"))
			return nil
		})
		for _, offset := range []time.Duration{0, 3 * time.Minute, 0} {
			mustDo(t, r.Stop(t.Context()))
			ahead.Store(int64(offset))
			r = r.again(t, opts, sub).start(t)
			elapse(10 * time.Second)
		}
		j.is(t, "3:00 at 3:10")
		wantOneWith(t, r.Health(t.Context()).Notes, warning)
		if _, s := r.schedule(t); s.NextRun.Minute() != 1 {
			t.Errorf("the next run is at %s", s.NextRun)
		}

		elapse(4 * time.Minute)
		if got, want := j.all(), []string{"3:00 at 3:10", "1:00 at 1:00", "2:00 at 2:00", "4:00 at 4:00"}; !slices.Equal(got, want) {
			t.Errorf("handled %q, want %q", got, want)
		}
		if notes := r.Health(t.Context()).Notes; len(notes) > 0 || strings.Count(log.String(), warning) != 1 {
			t.Errorf("after the clock has caught up, the notes are %q, and the log is:\n%s", notes, log)
		}
	})
}

package cap_test

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/faultstore"
	"github.com/capbus/gocap/internal/testenv"
	"github.com/capbus/gocap/storage"
)

// reconnectOlderFirst cuts an instance with an hourly schedule and a newer one with a schedule for
// every minute off from the database. The newer one reconnects 20 seconds after the outage.
func reconnectOlderFirst(t *testing.T, outage time.Duration) *rig {
	t.Helper()
	r := newRig(t, cap.Options{})
	older, olderDown := r.interruptible(every(time.Hour, ""))
	newer, newerDown := r.interruptible(every(time.Minute, ""))
	r.again(t, older).start(t)
	r.again(t, newer).start(t)
	olderDown.Store(true)
	newerDown.Store(true)
	elapse(outage)
	olderDown.Store(false)
	elapse(20 * time.Second)
	newerDown.Store(false)
	return r
}

func TestOlderInstanceThatReconnectsFirstSkipsNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := reconnectOlderFirst(t, 25*time.Minute+20*time.Second)
		elapse(time.Minute)
		r.occurrences(t, minutesUpTo(26))
	})
}

func TestTimingThatChangesDuringAnOutageSkipsNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, cap.Options{})
		older, down := r.interruptible(every(time.Minute, ""))
		r.again(t, older).start(t)
		down.Store(true)
		elapse(25 * time.Minute)
		r.again(t, every(10*time.Minute, "")).start(t)
		down.Store(false)
		elapse(6 * time.Minute)
		r.occurrences(t, minutesUpTo(25)+" 30:00")
	})
}

func TestOccurrenceBetweenTwoReconnectionsIsPublished(t *testing.T) {
	t.Parallel()
	for outage := 160 * time.Second; outage < 200*time.Second; outage += testenv.Sized(5*time.Second, 15*time.Second) {
		t.Run(outage.String(), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := reconnectOlderFirst(t, outage)
				elapse(250*time.Second - outage)
				r.occurrences(t, minutesUpTo(4))
			})
		})
	}
}

func TestNewerInstanceThatReconnectsPublishesNothingFromAPause(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := running(t, every(time.Hour, ""))
		newer, down := r.interruptible(every(time.Minute, ""))
		r.again(t, newer).start(t)
		down.Store(true)
		op, s := r.schedule(t)
		_, err := op.PauseSchedule(t.Context(), s.ScheduleID, "")
		mustDo(t, err)
		elapse(181 * time.Second)
		_, err = op.ResumeSchedule(t.Context(), s.ScheduleID)
		mustDo(t, err)
		down.Store(false)
		elapse(time.Minute)
		r.occurrences(t, "4:00")
	})
}

func TestInstanceThatReconnectsPublishesNothingFromWhenItWasSuperseded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := running(t, every(time.Hour, "a"))
		middle, down := r.interruptible(every(time.Minute, "b"))
		r.again(t, middle).start(t)
		newest := r.again(t, every(time.Hour, "c")).start(t)
		down.Store(true)
		elapse(210 * time.Second)
		mustDo(t, newest.Stop(t.Context()))
		elapse(10 * time.Second)
		down.Store(false)
		elapse(time.Minute)
		r.occurrences(t, "4:00b")
	})
}

func TestTimingThatReplacesAStalledInstanceSkipsNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var failing atomic.Bool
		r, opts := newRig(t, cap.Options{}), every(time.Minute, "")
		opts.Storage = faultstore.Wrap(r.store, faultstore.Hooks{Commit: func(tx storage.Tx) error {
			if failing.Load() {
				return errors.New("permission denied")
			}
			return tx.Commit()
		}})
		stalled := r.again(t, opts).start(t)
		failing.Store(true)
		elapse(330 * time.Second)
		r.again(t, every(10*time.Minute, "")).start(t)
		mustDo(t, stalled.Stop(t.Context()))
		elapse(5 * time.Minute)
		r.occurrences(t, minutesUpTo(5)+" 10:00")
	})
}

func TestAScheduleThatReturnsSkipsOnlyWhatItsOwnServiceLeftOut(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ kept, cron, want string }{
		{"test", "5 * * * *", "5:00"}, {"another service", "5 * * * *", "1:00 5:00"}, {"test", "1 * * * *", "1:00"},
	} {
		synctest.Test(t, func(t *testing.T) {
			at := func(cron string) cap.Options {
				return cap.Options{Schedules: []cap.Schedule{{Name: "job", Cron: cron, Topic: "job.due", Payload: ""}}}
			}
			r := running(t, at("1 * * * *"))
			r.again(t, cap.Options{DefaultGroupName: c.kept}).start(t)
			mustDo(t, r.Stop(t.Context()))
			elapse(3 * time.Minute)
			r.again(t, at(c.cron)).start(t)
			elapse(3 * time.Minute)
			r.occurrences(t, c.want)
		})
	}
}

func TestTwoServicesWithOneScheduleNameAreWarned(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		first := running(t, every(time.Hour, "orders"))
		first.again(t, every(time.Hour, "billing")).start(t)
		for _, want := range []bool{false, true} {
			elapse(8 * time.Minute)
			if notes := first.Health(t.Context()).Notes; anyHas(notes, "their own names") != want {
				t.Errorf("at %s, the notes are %q", time.Now(), notes)
			}
		}
	})
}

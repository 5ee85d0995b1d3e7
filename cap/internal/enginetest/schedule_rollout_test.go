package enginetest

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage"
)

// reconnectOlderFirst cuts an instance with an hourly schedule and a newer one with a schedule for
// every minute off from the database. The newer one reconnects 20 seconds after the outage.
func reconnectOlderFirst(t *testing.T, outage time.Duration) *testrig.Rig {
	t.Helper()
	r := testrig.New(t, cap.Options{})
	older, olderDown := interruptible(r, every(time.Hour, ""))
	newer, newerDown := interruptible(r, every(time.Minute, ""))
	r.Again(t, older).Started(t)
	r.Again(t, newer).Started(t)
	olderDown.Store(true)
	newerDown.Store(true)
	testrig.Elapse(outage)
	olderDown.Store(false)
	testrig.Elapse(20 * time.Second)
	newerDown.Store(false)
	return r
}

func TestOlderInstanceThatReconnectsFirstSkipsNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := reconnectOlderFirst(t, 25*time.Minute+20*time.Second)
		testrig.Elapse(time.Minute)
		wantOccurrences(t, r, minutesUpTo(26))
	})
}

func TestTimingThatChangesDuringAnOutageSkipsNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := testrig.New(t, cap.Options{})
		older, down := interruptible(r, every(time.Minute, ""))
		r.Again(t, older).Started(t)
		down.Store(true)
		testrig.Elapse(25 * time.Minute)
		r.Again(t, every(10*time.Minute, "")).Started(t)
		down.Store(false)
		testrig.Elapse(6 * time.Minute)
		wantOccurrences(t, r, minutesUpTo(25)+" 30:00")
	})
}

func TestOccurrenceBetweenTwoReconnectionsIsPublished(t *testing.T) {
	t.Parallel()
	for outage := 160 * time.Second; outage < 200*time.Second; outage += testenv.Sized(5*time.Second, 15*time.Second) {
		t.Run(outage.String(), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := reconnectOlderFirst(t, outage)
				testrig.Elapse(250*time.Second - outage)
				wantOccurrences(t, r, minutesUpTo(4))
			})
		})
	}
}

func TestNewerInstanceThatReconnectsPublishesNothingFromAPause(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := testrig.Running(t, every(time.Hour, ""))
		newer, down := interruptible(r, every(time.Minute, ""))
		r.Again(t, newer).Started(t)
		down.Store(true)
		op, s := scheduleOf(t, r)
		_, err := op.PauseSchedule(t.Context(), s.ScheduleID, "")
		testrig.MustDo(t, err)
		testrig.Elapse(181 * time.Second)
		_, err = op.ResumeSchedule(t.Context(), s.ScheduleID)
		testrig.MustDo(t, err)
		down.Store(false)
		testrig.Elapse(time.Minute)
		wantOccurrences(t, r, "4:00")
	})
}

func TestInstanceThatReconnectsPublishesNothingFromWhenItWasSuperseded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := testrig.Running(t, every(time.Hour, "a"))
		middle, down := interruptible(r, every(time.Minute, "b"))
		r.Again(t, middle).Started(t)
		newest := r.Again(t, every(time.Hour, "c")).Started(t)
		down.Store(true)
		testrig.Elapse(210 * time.Second)
		testrig.MustDo(t, newest.Stop(t.Context()))
		testrig.Elapse(10 * time.Second)
		down.Store(false)
		testrig.Elapse(time.Minute)
		wantOccurrences(t, r, "4:00b")
	})
}

func TestTimingThatReplacesAStalledInstanceSkipsNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var failing atomic.Bool
		r, opts := testrig.New(t, cap.Options{}), every(time.Minute, "")
		opts.Storage = faultstore.Wrap(r.Store, faultstore.Hooks{Commit: func(tx storage.Tx) error {
			if failing.Load() {
				return errors.New("permission denied")
			}
			return tx.Commit()
		}})
		stalled := r.Again(t, opts).Started(t)
		failing.Store(true)
		testrig.Elapse(330 * time.Second)
		r.Again(t, every(10*time.Minute, "")).Started(t)
		testrig.MustDo(t, stalled.Stop(t.Context()))
		testrig.Elapse(5 * time.Minute)
		wantOccurrences(t, r, minutesUpTo(5)+" 10:00")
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
			r := testrig.Running(t, at("1 * * * *"))
			r.Again(t, cap.Options{DefaultGroupName: c.kept}).Started(t)
			testrig.MustDo(t, r.Stop(t.Context()))
			testrig.Elapse(3 * time.Minute)
			r.Again(t, at(c.cron)).Started(t)
			testrig.Elapse(3 * time.Minute)
			wantOccurrences(t, r, c.want)
		})
	}
}

func TestTwoServicesWithOneScheduleNameAreWarned(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		first := testrig.Running(t, every(time.Hour, "orders"))
		first.Again(t, every(time.Hour, "billing")).Started(t)
		for _, want := range []bool{false, true} {
			testrig.Elapse(8 * time.Minute)
			if notes := first.Health(t.Context()).Notes; testrig.AnyHas(notes, "their own names") != want {
				t.Errorf("at %s, the notes are %q", time.Now(), notes)
			}
		}
	})
}

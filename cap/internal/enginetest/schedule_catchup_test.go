package enginetest

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/subscribe"
)

func catchingUp(interval time.Duration, n int) cap.Options {
	opts := every(interval, "")
	opts.Schedules[0].CatchUp = n
	return opts
}

// afterDowntime runs a schedule until 1:30, and starts it again at 11:30.
func afterDowntime(t *testing.T, before, after cap.Options) *testrig.Rig {
	t.Helper()
	r := testrig.Running(t, before)
	testrig.Elapse(90 * time.Second)
	testrig.MustDo(t, r.Stop(t.Context()))
	testrig.Elapse(10 * time.Minute)
	r.Again(t, after).Started(t)
	r.Again(t, after).Started(t)
	return r
}

// runsOf returns the minute of each run, newest first, and in brackets how many occurrences were skipped from then on.
func runsOf(t *testing.T, r *testrig.Rig) string {
	t.Helper()
	op, _ := scheduleOf(t, r)
	histories, _, err := op.ScheduleHistories(t.Context(), "", operator.Services{op})
	testrig.MustDo(t, err)
	var runs []string
	for _, run := range histories[0].Runs {
		text := run.Time.Format("4")
		if run.Outcome == operator.RunSkipped {
			text += fmt.Sprintf("[%d]", run.Skipped)
		}
		runs = append(runs, text)
	}
	return strings.Join(runs, " ")
}

func TestScheduleCatchesUpToItsNumberAndShowsTheRest(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		interval        time.Duration // after the downtime
		catchUp         int
		published, runs string
		logged          string
	}{
		{time.Minute, 0, "1:00 11:00", "11 2[9] 1", "skipped=9"},
		{time.Minute, 3, "1:00 9:00 10:00 11:00", "11 10 9 2[7] 1", "skipped=7"},
		{time.Minute, 9, "1:00 3:00 4:00 5:00 6:00 7:00 8:00 9:00 10:00 11:00", "11 10 9 8 7 6 5", "skipped=1"},
		{time.Minute, 10, minutesUpTo(11), "11 10 9 8 7 6 5", ""},
		{time.Minute, 10_000, minutesUpTo(11), "11 10 9 8 7 6 5", ""},
		{time.Hour, 3, "1:00 2:00 10:00 11:00", "11 10 3[7] 2 1", "skipped=7"},
		{time.Hour, 10, minutesUpTo(11), "11 10 9 8 7 6 5", ""},
	} {
		synctest.Test(t, func(t *testing.T) {
			var log testrig.LockedBuffer
			opts := catchingUp(c.interval, c.catchUp)
			opts.Logger = log.Logger()
			r := afterDowntime(t, every(time.Minute, ""), opts)
			testrig.Elapse(5 * time.Second)
			wantOccurrences(t, r, c.published)
			if got := runsOf(t, r); got != c.runs {
				t.Errorf("%+v: the runs are %q", c, got)
			}
			if log.Has("WARN", "has skipped occurrences", c.logged) != (c.logged != "") {
				t.Errorf("%+v: the log does not match", c)
			}
		})
	}
}

func TestMissedOccurrencesAreHandledInOrderAcrossAnotherStop(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		sub := subscribe.To("job.due", func(ctx context.Context, _ string) error {
			at, _ := cap.ScheduledTime(ctx)
			time.Sleep(time.Duration(60-at.Minute()) * time.Millisecond) // without an order, later ones would finish first
			return j.Handler(ctx, at.Format("4:05"))
		}, subscribe.Ordered(), subscribe.Concurrency(8))
		opts := catchingUp(time.Minute, 100)
		r := testrig.Running(t, opts, sub)
		testrig.MustDo(t, r.Stop(t.Context()))
		testrig.Elapse(50*time.Minute + time.Second)
		testrig.MustDo(t, r.Again(t, opts, sub).Started(t).Stop(t.Context()))
		testrig.Elapse(5 * time.Minute)
		r.Again(t, opts, sub).Started(t)
		testrig.Elapse(30 * time.Second)
		j.Is(t, strings.Fields(minutesUpTo(55))...)
	})
}

func TestCatchUpLeavesOutAPause(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		opts := catchingUp(time.Minute, 100)
		r := testrig.Running(t, opts)
		op, s := scheduleOf(t, r)
		_, err := op.PauseSchedule(t.Context(), s.ScheduleID, "")
		testrig.MustDo(t, err)
		testrig.MustDo(t, r.Stop(t.Context()))
		testrig.Elapse(5*time.Minute + time.Second)
		_, err = op.ResumeSchedule(t.Context(), s.ScheduleID)
		testrig.MustDo(t, err)
		testrig.Elapse(2 * time.Minute)
		r.Again(t, opts).Started(t)
		wantOccurrences(t, r, "6:00 7:00")
	})
}

func TestAnotherRoleKeepsAScheduleThatCanStillCatchUp(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		weekly := cap.Schedule{Name: "weekly", Cron: "30 2 * * 1", Topic: "t", Payload: "x", CatchUp: 30}
		r := testrig.Running(t, cap.Options{Schedules: []cap.Schedule{weekly}}, subscribe.To("t", j.Handler))
		testrig.Elapse(time.Minute)
		testrig.MustDo(t, r.Stop(t.Context()))
		testrig.Elapse(6 * 7 * 24 * time.Hour)
		r.Again(t, cap.Options{Schedules: []cap.Schedule{{Name: "yearly", Cron: "0 0 1 1 *", Topic: "t", CatchUp: 10_000}}}).Started(t)
		testrig.Elapse(10 * time.Minute)
		r.Started(t)
		testrig.Elapse(time.Minute)
		j.Is(t, "x", "x", "x", "x", "x", "x")
	})
}

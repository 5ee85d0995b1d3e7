package enginetest

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/processor"
	"github.com/capbus/gocap/transport"
)

// minutely is a schedule that is due each minute. It records what is published, and the storage
// keeps no sent message that could hide a duplicate.
type minutely struct {
	*testrig.Rig

	opts      cap.Options
	began     time.Time
	published chan string
}

func newMinutely(t *testing.T) *minutely {
	t.Helper()
	m := &minutely{opts: every(time.Minute, ""), began: time.Now(), published: make(chan string, 1000)}
	m.opts.SucceedMessageExpiredAfter = -1
	m.opts.SendTrace = &processor.Trace{Publish: func(_ context.Context, msg *cap.Message) {
		m.published <- msg.Headers[transport.HeaderScheduledTime]
	}}
	m.Rig = testrig.New(t, m.opts)
	testrig.Elapse(time.Second)
	return m
}

// downtimes starts and stops an instance every three minutes, n times.
func (m *minutely) downtimes(t *testing.T, n int) {
	t.Helper()
	for range n {
		testrig.Elapse(3 * time.Minute)
		testrig.MustDo(t, m.Start(t.Context()))
		testrig.MustDo(t, m.Stop(t.Context()))
	}
}

// cutOff starts an instance, and takes its database away.
func (m *minutely) cutOff(t *testing.T) (down *atomic.Bool) {
	t.Helper()
	opts, down := interruptible(m.Rig, m.opts)
	m.Again(t, opts).Started(t)
	down.Store(true)
	return down
}

// expect checks that the minutes that match were published once since the last call, and no others.
func (m *minutely) expect(t *testing.T, match func(minute int) bool) {
	t.Helper()
	var got, want []int
	for len(m.published) > 0 {
		at, err := time.Parse(time.RFC3339Nano, <-m.published)
		testrig.MustDo(t, err)
		got = append(got, int(at.Sub(m.began).Minutes()))
	}
	for minute := 1; minute <= int(time.Since(m.began).Minutes()); minute++ {
		if match(minute) {
			want = append(want, minute)
		}
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		t.Fatalf("published the minutes %v, want %v", got, want)
	}
}

func TestCutOffInstancesSkipNothingAcrossManyDowntimes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := newMinutely(t)
		m.Started(t)
		testrig.MustDo(t, m.Stop(t.Context()))
		m.downtimes(t, 20)
		sinceMinute60 := m.cutOff(t)
		m.downtimes(t, 20)
		sinceMinute120 := m.cutOff(t)
		m.downtimes(t, 40)
		m.expect(t, func(minute int) bool { return minute%3 == 0 })

		sinceMinute120.Store(false)
		testrig.Elapse(25 * time.Second)
		m.expect(t, func(minute int) bool { return minute%3 != 0 && minute > 120 })
		sinceMinute60.Store(false)
		testrig.Elapse(25 * time.Second)
		m.expect(t, func(minute int) bool { return minute%3 != 0 && minute > 60 && minute < 120 })
	})
}

func TestDowntimesDoNotGrowWhatInstancesPoll(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := newMinutely(t)
		for range 100 {
			m.downtimes(t, 1)
			records, _, err := m.Store.Schedules(t.Context())
			if err != nil || len(records) != 1 || len(records[0].Content) > 3000 {
				t.Fatalf("a poll reads %+v, %v", records, err)
			}
		}
	})
}

func TestInstanceThatIsCutOffBeforeItsFirstWriteSkipsNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := newMinutely(t)
		m.downtimes(t, 1)
		testrig.Elapse(3 * time.Minute)
		opts, writable := m.opts, &atomic.Bool{}
		opts.Storage = faultstore.Wrap(m.Store, faultstore.Hooks{Before: func(_ context.Context, c faultstore.Call) error {
			if c.Method == "SaveSchedule" && !writable.Load() {
				return errors.New("connection refused")
			}
			return nil
		}})
		m.Again(t, opts).Started(t)
		m.downtimes(t, 1)
		writable.Store(true)
		testrig.Elapse(25 * time.Second)
		m.expect(t, func(minute int) bool { return minute > 6 })
	})
}

func TestInstanceThatIsCutOffBeforeItsFirstRoundSkipsNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := newMinutely(t)
		opts, reads := m.opts, &atomic.Int32{}
		opts.Storage = faultstore.Wrap(m.Store, faultstore.Hooks{Before: func(_ context.Context, c faultstore.Call) error {
			if c.Method == "Schedules" && reads.Add(1) > 1 && time.Since(m.began) < 190*time.Second { // the first read is the check in Start
				return errors.New("connection refused")
			}
			return nil
		}})
		m.Again(t, opts).Started(t)
		testrig.Elapse(210 * time.Second)
		m.expect(t, func(int) bool { return true })
	})
}

func TestScheduleContinuesWithoutAnExpiredArchive(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := newMinutely(t)
		opts, down := interruptible(m.Rig, m.opts)
		opts.Storage = faultstore.Wrap(opts.Storage, faultstore.Hooks{ArchivedSchedule: func(context.Context, string) ([]byte, error) { return nil, nil }})
		m.Again(t, opts).Started(t)
		down.Store(true)
		m.downtimes(t, 20)
		down.Store(false)
		testrig.Elapse(time.Minute)
		m.expect(t, func(minute int) bool { return minute%3 == 0 || minute > 10*3 }) // the archive held 10 downtimes
	})
}

func TestResumingAScheduleSkipsItsArchivedDowntimes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := newMinutely(t)
		down := m.cutOff(t)
		m.downtimes(t, 20)
		op, s := scheduleOf(t, m.Rig)
		_, err := op.PauseSchedule(t.Context(), s.ScheduleID, "")
		testrig.MustDo(t, err)
		down.Store(false)
		testrig.Elapse(25 * time.Second)
		_, err = op.ResumeSchedule(t.Context(), s.ScheduleID)
		testrig.MustDo(t, err)
		testrig.Elapse(time.Minute)
		m.expect(t, func(minute int) bool { return minute%3 == 0 || minute == 61 })
	})
}

func TestInstanceThatIsCutOffBeforeANewScheduleIsStoredSkipsNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t)
		first := f.launch(t, every(time.Minute, ""), 0)
		testrig.Elapse(3 * time.Minute)
		second := f.launch(t, every(time.Minute, ""), 0)
		testrig.Elapse(3 * time.Minute)
		f.finish(t, f.launch(t, every(time.Minute, ""), unlimitedCommits), second, first)
	})
}

// interruptCatchUp leaves a schedule that owes more occurrences than two transactions publish.
func interruptCatchUp(t *testing.T) *fleet {
	t.Helper()
	f := newFleet(t)
	in := f.launch(t, every(time.Minute, ""), 1)
	in.down.Store(true)
	testrig.Elapse(100 * time.Minute)
	f.stop(t, f.launch(t, every(time.Minute, ""), 1))
	in.commits.Store(1)
	in.down.Store(false)
	testrig.Elapse(time.Minute)
	f.stop(t, in)
	return f
}

func TestDowntimeAfterATimingChangedDuringACatchUpPublishesOneOccurrence(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := interruptCatchUp(t)
		f.stop(t, f.launch(t, cronMinutely(), 1))
		testrig.Elapse(10 * time.Minute)
		f.finish(t, f.launch(t, cronMinutely(), unlimitedCommits))
	})
}

func TestTimingThatChangesDuringACatchUpPublishesNothingTwice(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := interruptCatchUp(t)
		newer := f.launch(t, cronMinutely(), 0)
		testrig.Elapse(10 * time.Minute)
		f.stop(t, f.launch(t, every(time.Minute, ""), 1))
		f.finish(t, newer)
	})
}

func TestRunOfAVersionThatWasRolledBackPublishesNoGapTwice(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := interruptCatchUp(t)
		older := f.launch(t, every(time.Minute, ""), 1)
		f.stop(t, f.launch(t, upgradedMinutely(), 1))
		older.reconnect()
		testrig.Elapse(90 * time.Second)
		op, err := f.Operator()
		testrig.MustDo(t, err)
		_, err = op.RunSchedule(t.Context(), operator.ScheduleID{Name: "job", Version: "v2"})
		testrig.MustDo(t, err)
		f.finish(t, older, f.launch(t, upgradedMinutely(), unlimitedCommits))
	})
}

func TestOldVersionThatDeclaresAScheduleLaterContinuesIt(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t)
		newer := f.launch(t, upgradedMinutely(), 1)
		newer.down.Store(true)
		testrig.Elapse(5 * time.Minute)
		f.stop(t, f.launch(t, upgradedMinutely(), 1))
		testrig.Elapse(5 * time.Minute)
		f.finish(t, f.launch(t, every(time.Minute, ""), unlimitedCommits), newer)
	})
}

func TestRunOfAVersionThatWasRolledBackDuringACatchUpPublishesNoGapTwice(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := interruptCatchUp(t)
		older := f.launch(t, every(time.Minute, ""), 1)
		f.stop(t, f.launch(t, upgradedMinutely(), 1))
		older.commits.Store(1) // publishes only owed occurrences, so the next run stays the same
		testrig.Elapse(15 * time.Second)
		op, err := f.Operator()
		testrig.MustDo(t, err)
		_, err = op.RunSchedule(t.Context(), operator.ScheduleID{Name: "job", Version: "v2"})
		testrig.MustDo(t, err)
		f.finish(t, older, f.launch(t, upgradedMinutely(), unlimitedCommits))
	})
}

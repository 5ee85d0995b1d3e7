package enginetest

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/processor"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

// fleet runs instances whose schedule is due each minute, and counts the occurrences that they commit.
type fleet struct {
	*testrig.Rig

	began     time.Time
	instances []*fleetInstance
	mu        sync.Mutex
	published map[int]int // by minute
}

type fleetInstance struct {
	*testrig.Rig

	down        atomic.Bool
	commits     atomic.Int64 // how many more succeed
	loseReplies atomic.Bool
	from, until int // it ran during the minutes after from, up to until
}

const unlimitedCommits = 1 << 30

func newFleet(t *testing.T) *fleet {
	t.Helper()
	f := &fleet{Rig: testrig.New(t, cap.Options{}), began: time.Now(), published: map[int]int{}}
	testrig.Elapse(time.Second)
	return f
}

func (f *fleet) minute() int { return int(time.Since(f.began).Minutes()) }

// launch starts an instance whose transactions fail after a number of commits.
func (f *fleet) launch(t *testing.T, opts cap.Options, commits int64) *fleetInstance {
	t.Helper()
	in, errDown := &fleetInstance{from: f.minute()}, errors.New("connection reset")
	in.commits.Store(commits)
	var pending []int // only the scheduler begins transactions
	opts.SucceedMessageExpiredAfter, opts.AllowUnroutable = -1, true
	opts.PollInterval, opts.FallbackWindow = 10*time.Second, 45*time.Second
	opts.SendTrace = &processor.Trace{Publish: func(_ context.Context, m *cap.Message) {
		at, _ := time.Parse(time.RFC3339Nano, m.Headers[transport.HeaderScheduledTime])
		if at.Second() == 0 { // otherwise an operator has requested the run
			pending = append(pending, int(at.Sub(f.began).Minutes()))
		}
	}}
	opts.Storage = faultstore.Wrap(f.Store, faultstore.Hooks{
		Before: func(_ context.Context, c faultstore.Call) error {
			if c.Method == "Begin" {
				pending = nil
			}
			if in.down.Load() || c.Method == "Commit" && in.commits.Add(-1) < 0 {
				return errDown
			}
			return nil
		},
		Commit: func(tx storage.Tx) error {
			if err := tx.Commit(); err != nil {
				return err
			}
			f.mu.Lock()
			defer f.mu.Unlock()
			for _, minute := range pending {
				f.published[minute]++
			}
			if in.loseReplies.Load() {
				return errDown
			}
			return nil
		},
	})
	in.Rig = f.Again(t, opts).Started(t)
	t.Cleanup(in.reconnect)
	synctest.Wait()
	f.instances = append(f.instances, in)
	return in
}

func (in *fleetInstance) reconnect() {
	in.commits.Store(unlimitedCommits)
	in.loseReplies.Store(false)
	in.down.Store(false)
}

func (f *fleet) stop(t *testing.T, in *fleetInstance) {
	t.Helper()
	in.until = f.minute()
	testrig.MustDo(t, in.Stop(t.Context()))
}

// finish reconnects and stops the remaining instances. It checks that nothing was published twice or
// skipped while they ran, and that no downtime has more than one occurrence.
func (f *fleet) finish(t *testing.T, remaining ...*fleetInstance) {
	t.Helper()
	from := f.minute()
	for _, in := range remaining {
		in.reconnect()
		testrig.Elapse(2 * time.Minute)
		from = min(from, in.from)
	}
	end := f.minute()
	testrig.Elapse(time.Minute)
	for _, in := range remaining {
		f.stop(t, in)
	}
	var twice, skipped, extra []int
	missed := 0
	for minute := 1; minute <= end; minute++ {
		n := f.published[minute]
		if slices.ContainsFunc(f.instances, func(in *fleetInstance) bool { return in.from < minute && minute <= in.until+1 }) {
			missed = 0
		}
		switch missed += n; {
		case n > 1:
			twice = append(twice, minute)
		case n == 0 && minute > from:
			skipped = append(skipped, minute)
		case n == 1 && missed > 1:
			extra = append(extra, minute)
		}
	}
	if len(twice)+len(skipped)+len(extra) > 0 {
		t.Errorf("minutes published twice: %v; skipped: %v; beyond the one of a downtime: %v", twice, skipped, extra)
	}
}

// cronMinutely has the occurrences of an interval of a minute, but counts as another timing.
func cronMinutely() cap.Options {
	return cap.Options{Schedules: []cap.Schedule{{Name: "job", Cron: "* * * * *", Topic: "job.due"}}}
}

func upgradedMinutely() cap.Options {
	opts := every(time.Minute, "")
	opts.Version, opts.AlsoVersions = "v2", []string{"v1"}
	return opts
}

func TestScheduleWithRandomDowntimesAndFaults(t *testing.T) {
	t.Parallel()
	seeds := uint64(1)
	if testenv.IsFull() {
		seeds = 3
	}
	for name, other := range map[string]cap.Options{
		"same": every(time.Minute, ""), "payload": every(time.Minute, "new"), "version": upgradedMinutely(), "timing": cronMinutely(),
	} {
		for seed := range seeds {
			t.Run(fmt.Sprint(name, "/seed=", seed), func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					runRandomFleet(t, rand.New(rand.NewPCG(seed, 0)), every(time.Minute, ""), other) //nolint:gosec // the seed makes a run repeatable
				})
			})
		}
	}
}

func runRandomFleet(t *testing.T, random *rand.Rand, releases ...cap.Options) {
	t.Helper()
	f := newFleet(t)
	f.stop(t, f.launch(t, releases[0], unlimitedCommits))
	var cutOff []*fleetInstance
	for range testenv.Sized(80, 30) {
		testrig.Elapse(time.Duration(1+random.IntN(6)) * time.Minute)
		release, commits := random.IntN(len(releases)), []int64{0, 1, 1, 2, unlimitedCommits}[random.IntN(5)]
		switch n := random.IntN(30); {
		case n < 3 && len(cutOff) < 3:
			t.Logf("minute %d: release %d starts, and is cut off after %d commits", f.minute(), release, commits)
			in := f.launch(t, releases[release], commits)
			in.down.Store(true)
			cutOff = append(cutOff, in)
		case n < 5 && len(cutOff) > 0:
			i := random.IntN(len(cutOff))
			in := cutOff[i]
			t.Logf("minute %d: the instance of minute %d returns for %d commits", f.minute(), in.from, commits)
			in.commits.Store(commits)
			in.loseReplies.Store(random.IntN(2) == 0)
			in.down.Store(false)
			testrig.Elapse(time.Minute)
			if random.IntN(2) == 0 {
				f.stop(t, in)
				cutOff = slices.Delete(cutOff, i, i+1)
			}
			in.down.Store(true)
		default:
			t.Logf("minute %d: release %d starts, and stops after %d commits", f.minute(), release, commits)
			f.stop(t, f.launch(t, releases[release], commits))
		}
	}
	random.Shuffle(len(cutOff), func(i, j int) { cutOff[i], cutOff[j] = cutOff[j], cutOff[i] })
	f.finish(t, cutOff...)
}

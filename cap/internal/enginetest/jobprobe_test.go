package enginetest

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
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

// probedTables has an API that only publishes, and counts the probes of its workers.
type probedTables struct {
	api     *testrig.Rig
	store   storage.Storage
	started chan time.Time
	random  *rand.Rand

	probes    atomic.Int64
	probeTime atomic.Int64 // how long each takes
	loseReply atomic.Bool  // of the next probe that takes a row
}

func newProbedTables(t *testing.T, announces bool) *probedTables {
	t.Helper()
	tables := testrig.New(t, cap.Options{})
	p := &probedTables{store: tables.Store, started: make(chan time.Time, 100), random: rand.New(rand.NewPCG(1, 2))} //nolint:gosec // seeded test data
	if announces {
		p.store = faultstore.Announcing(tables.Store)
	}
	p.store = faultstore.Wrap(p.store, faultstore.Hooks{TakeOver: p.takeOver})
	p.api = tables.Again(t, cap.Options{Storage: p.store})
	return p
}

func (p *probedTables) takeOver(ctx context.Context, m faultstore.Member, q storage.Query) ([]*storage.Record, error) {
	if !q.Unowned {
		return m.TakeOver(ctx, q)
	}
	p.probes.Add(1)
	time.Sleep(time.Duration(p.probeTime.Load()))
	recs, err := m.TakeOver(ctx, q)
	if len(recs) > 0 && p.loseReply.Swap(false) {
		return nil, errors.New("the connection has broken")
	}
	return recs, err
}

func (p *probedTables) startWorker(t *testing.T, opts cap.Options) *testrig.Rig {
	t.Helper()
	opts.Storage = p.store
	return startProcess(t, p.api, opts, subscribe.To("job", func(context.Context, int) error {
		p.started <- time.Now()
		return nil
	}))
}

// medianDelay publishes jobs about gap apart, and returns the median time until one starts.
func (p *probedTables) medianDelay(t *testing.T, gap time.Duration) time.Duration {
	t.Helper()
	const jobs = 41
	delays := make([]time.Duration, jobs)
	published := time.Now()
	for n := range delays {
		jitter := time.Duration((p.random.Float64() - 0.5) * float64(gap) / 5)
		testrig.Elapse(time.Until(published.Add(gap + jitter)))
		published = time.Now()
		testrig.MustDo(t, p.api.Publish(t.Context(), cap.NoTx, "job", n))
		delays[n] = (<-p.started).Sub(published)
	}
	slices.Sort(delays)
	return delays[jobs/2]
}

// probesPerSecond returns their rate while f runs.
func (p *probedTables) probesPerSecond(f func()) float64 {
	p.probes.Store(0)
	begun := time.Now()
	f()
	return float64(p.probes.Load()) / time.Since(begun).Seconds()
}

func TestWorkerProbesForUnannouncedJobsUntilItIsIdle(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		workers     int
		locked      bool
		gap, median time.Duration
		rate        float64 // of one worker's probes
	}{
		{workers: 1, gap: 130 * time.Millisecond, median: 18 * time.Millisecond, rate: 65},
		{workers: 1, gap: 2 * time.Second, median: 75 * time.Millisecond, rate: 25},
		{workers: 4, gap: 2 * time.Second, median: 75 * time.Millisecond, rate: 25},
		{workers: 4, locked: true, gap: 2 * time.Second, median: 75 * time.Millisecond, rate: 25},
		{workers: 1, gap: 10 * time.Second, median: 175 * time.Millisecond, rate: 10},
	} {
		t.Run(fmt.Sprintf("%d workers, a job every %s, UseStorageLock %t", c.workers, c.gap, c.locked), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				p := newProbedTables(t, false)
				for range c.workers {
					p.startWorker(t, cap.Options{UseStorageLock: c.locked})
				}
				idle := func() { testrig.Elapse(10 * time.Second) }
				if rate := p.probesPerSecond(idle); rate > 0 {
					t.Errorf("%.1f probes a second before the first job", rate)
				}
				var median time.Duration
				rate := p.probesPerSecond(func() { median = p.medianDelay(t, c.gap) }) / float64(c.workers)
				t.Logf("a median delay of %s, and %.1f probes a second for each worker", median, rate)
				if median > c.median || rate > c.rate {
					t.Errorf("the limits are %s and %.0f", c.median, c.rate)
				}
				testrig.Elapse(5 * time.Minute)
				if rate := p.probesPerSecond(idle); rate > 0 {
					t.Errorf("%.1f probes a second after five idle minutes", rate)
				}
			})
		})
	}
}

func TestAnnouncedJobCausesOneProbe(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := newProbedTables(t, true)
		p.startWorker(t, cap.Options{})
		testrig.Elapse(10500 * time.Millisecond)
		p.probes.Store(0)
		if median := p.medianDelay(t, 2*time.Second); median > time.Millisecond {
			t.Errorf("a median delay of %s", median)
		}
		testrig.Elapse(time.Minute)
		if probes := p.probes.Load(); probes != 41 {
			t.Errorf("41 jobs have caused %d probes", probes)
		}
	})
}

func TestAnnouncedJobWithAKeyNeedsNoPoll(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := newProbedTables(t, true)
		p.startWorker(t, cap.Options{})
		for plainJobs, limit := range []time.Duration{time.Millisecond, 10 * time.Millisecond} {
			testrig.Elapse(10300 * time.Millisecond)
			published := time.Now()
			testrig.MustDo(t, p.api.InTx(t.Context(), func(ctx context.Context, tx cap.Tx) (err error) {
				for range plainJobs {
					err = p.api.Publish(ctx, tx, "job", 0)
				}
				return errors.Join(err, p.api.Publish(ctx, tx, "job", 0, cap.WithKey("k")))
			}))
			for range plainJobs + 1 {
				if delay := (<-p.started).Sub(published); delay > limit {
					t.Errorf("beside %d jobs without a key, a job has started after %s", plainJobs, delay)
				}
			}
		}
	})
}

// An old snapshot makes every read of the unowned rows slow, whether or not it finds one.
func TestSlowProbesUseATenthOfTheTime(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const probeTime = 20 * time.Millisecond
		p := newProbedTables(t, false)
		p.probeTime.Store(int64(probeTime))
		p.startWorker(t, cap.Options{})
		for _, gap := range []time.Duration{300 * time.Millisecond, 5 * time.Millisecond} {
			share := p.probesPerSecond(func() { p.medianDelay(t, gap) }) * probeTime.Seconds()
			if share < 0.05 || share > 0.105 {
				t.Errorf("with a job every %s, the probes have used %.1f %% of the time", gap, 100*share)
			}
		}
	})
}

func TestSlowProbesAfterAnnouncementsUseATenthOfTheTime(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const probeTime = 20 * time.Millisecond
		p := newProbedTables(t, true)
		p.probeTime.Store(int64(probeTime))
		p.startWorker(t, cap.Options{})
		for _, gap := range []time.Duration{100 * time.Millisecond, 50 * time.Millisecond} {
			var median time.Duration
			share := p.probesPerSecond(func() { median = p.medianDelay(t, gap) }) * probeTime.Seconds()
			if share > 0.12 || median > probeTime { // the first two probes have no pause between them
				t.Errorf("with a job every %s, the probes have used %.1f %% of the time, and the median delay is %s", gap, 100*share, median)
			}
		}
	})
}

func TestJobRunsOnceIfTheReplyToItsProbeIsLost(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := newProbedTables(t, false)
		worker := p.startWorker(t, cap.Options{})
		p.medianDelay(t, time.Second)
		p.loseReply.Store(true)
		testrig.MustDo(t, p.api.Publish(t.Context(), cap.NoTx, "job", 0))
		testrig.Elapse(2 * time.Second)
		if p.loseReply.Load() || len(p.started) != 1 {
			t.Errorf("the job has run %d times; a reply was lost: %t", len(p.started), !p.loseReply.Load())
		}
		<-p.started
		if median := p.medianDelay(t, time.Second); median > 100*time.Millisecond {
			t.Errorf("a median delay of %s afterwards", median)
		}
		wantUntroubled(t, worker)
	})
}

func TestBusWithoutHandlersMakesNoProbe(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := newProbedTables(t, false)
		queue := testrig.NewQueue()
		j := testrig.NewJournal()
		testrig.New(t, cap.Options{Transport: queue}, subscribe.To("job", j.Handler)).Started(t) // on other tables
		p.api.Again(t, cap.Options{Storage: p.store, Transport: queue}).Started(t)
		testrig.PublishNumbers(t, p.api, "job", 3, 0)
		testrig.Elapse(time.Minute)
		if probes := p.probes.Load(); len(j.All()) != 3 || probes > 0 {
			t.Errorf("%d jobs have run, after %d probes", len(j.All()), probes)
		}
	})
}

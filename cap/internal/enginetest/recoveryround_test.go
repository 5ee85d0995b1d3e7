package enginetest

import (
	"context"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

const (
	recoveredJobs = 20
	jobTime       = 10 * time.Second
)

// jobs counts the calls of a handler that takes jobTime.
type jobs struct{ running, finished atomic.Int64 }

func (j *jobs) handle(ctx context.Context, _ string) error {
	j.running.Add(1)
	defer j.running.Add(-1)
	select {
	case <-time.After(jobTime):
		j.finished.Add(1)
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func backlogOfJobs(t *testing.T) *testrig.Rig {
	t.Helper()
	var bodies []string
	for i := range recoveredJobs {
		bodies = append(bodies, strconv.Itoa(i))
	}
	return backlogOf(t, bodies...)
}

func TestJobsOfAVanishedInstanceRestartTogether(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var j jobs
		r, opts := backlogOfJobs(t), cap.Options{Concurrency: 2}
		sub := subscribe.To("t", j.handle, subscribe.Concurrency(recoveredJobs))
		_, kill := killable(t, r, opts, sub)
		testrig.Elapse(2 * time.Second)
		idle := r.Again(t, opts, sub)
		idle.Started(t)
		if n := j.running.Load(); n != recoveredJobs {
			t.Fatalf("%d jobs run before the crash", n)
		}
		kill()
		testrig.Elapse(idle.Options().FallbackWindow + jobTime + 2*idle.Options().PollInterval)
		if n := j.finished.Load(); n != recoveredJobs {
			t.Errorf("%d of %d jobs have finished after the lease and one round", n, recoveredJobs)
		}
	})
}

func TestJobsRestartTogetherAfterAFailover(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const outage = 20 * time.Second
		var j jobs
		var down, over atomic.Bool
		r := backlogOfJobs(t)
		opts := cap.Options{Concurrency: 2, Storage: cutOff(r.Store, &down, "")}
		bus := r.Again(t, opts, subscribe.To("t", func(ctx context.Context, body string) error {
			if !over.Load() { // these calls outlast the lease
				<-ctx.Done()
				return ctx.Err()
			}
			return j.handle(ctx, body)
		}, subscribe.Concurrency(recoveredJobs)))
		bus.Started(t)
		testrig.Elapse(2 * time.Second)
		down.Store(true)
		testrig.Elapse(outage)
		over.Store(true)
		down.Store(false)
		testrig.Elapse(bus.Options().FallbackWindow + jobTime + 2*bus.Options().PollInterval)
		if n := j.finished.Load(); n != recoveredJobs {
			t.Errorf("%d of %d jobs have finished after the lease and one round", n, recoveredJobs)
		}
	})
}

func TestJobsThatRestartedBesideAPoisonMessageSucceed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var j jobs
		r := backlogOfJobs(t)
		for crashes := 1; ; crashes++ {
			poisoned := make(chan struct{}, 1)
			_, kill := killable(t, r, cap.Options{Concurrency: 2}, subscribe.To("t", func(ctx context.Context, body string) error {
				if body != "7" {
					return j.handle(ctx, body)
				}
				poisoned <- struct{}{}
				<-ctx.Done()
				return ctx.Err()
			}, subscribe.Concurrency(recoveredJobs)))
			select {
			case <-poisoned:
				testrig.Elapse(time.Second)
			case <-time.After(10 * time.Minute):
				kill()
				wantOnlyPoisonFailed(t, r)
				return
			}
			if n := j.running.Load(); crashes > 2 && n > 0 {
				t.Errorf("%d jobs run beside the poison message at crash %d", n, crashes)
			}
			kill()
		}
	})
}

func wantOnlyPoisonFailed(t *testing.T, r *testrig.Rig) {
	t.Helper()
	for _, rec := range r.Store.Records(storage.Inbox) {
		if poison := string(rec.Body) == `"7"`; !rec.Final || poison != (rec.Status == storage.Failed) {
			t.Errorf("message %s: status %v, final %t", rec.Body, rec.Status, rec.Final)
		}
	}
}

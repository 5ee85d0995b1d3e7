package simulation

import (
	"cmp"
	"context"
	"runtime"
	"slices"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

const (
	jobTopic, quickTopic, jobGroup = "job", "quick", "jobs"
	jobTime                        = 40 * time.Second
)

// drawLongJobs lets long handlers occupy all workers of instance 0, or of all instances if Concurrency has its
// default. Quick messages of their group follow.
func (sc *scenario) drawLongJobs(d dice) {
	sc.longJobs = true
	sc.maxInboxBacklog = 0
	sc.maxInFlightBytes = 0
	if d.percent(60) {
		sc.workers = 0
	}
	sc.events = append(sc.events, event{0, "publish long jobs, and then quick messages", func(ctx context.Context, w *world) {
		publisher, err := cap.New(cap.Options{Storage: w.store, Registry: &subscribe.Registry{}})
		w.expectNoError("create a publisher", err)
		for range w.defaultWorkers() * w.instances {
			w.expectNoError("publish a job", publisher.Publish(ctx, cap.NoTx, jobTopic, 0))
		}
		for range 10 {
			time.Sleep(1500 * time.Millisecond)
			w.expectNoError("publish a quick message", publisher.Publish(ctx, cap.NoTx, quickTopic, w.now()))
		}
	}})
}

func (sc *scenario) defaultWorkers() int {
	return cmp.Or(sc.workers, max(leastDefaultWorkers, runtime.NumCPU()))
}

// jobSubscriptions verifies that a quick message does not wait while any instance could run it. With
// the default Concurrency, jobs also run beside the scenario's subscriptions, for which checkEndTime
// allows no time.
func (p *process) jobSubscriptions() []subscribe.Subscription {
	job := func(ctx context.Context, _ int) error {
		if p.workers > 0 && p.instance > 0 {
			return nil
		}
		select {
		case <-time.After(jobTime):
		case <-p.stopping:
		case <-ctx.Done():
		}
		return nil
	}
	quick := func(_ context.Context, published time.Duration) error {
		p.locked(func() {
			disturbed := slices.ContainsFunc(p.disturbances, func(d *disturbance) bool { return d.start <= p.now() })
			if wait := p.now() - published; wait > slack && !disturbed {
				p.violate(lateEnd, "a quick message has waited %v for long jobs", wait)
			}
		})
		return nil
	}
	subs := []subscribe.Subscription{subscribe.To(jobTopic, job, subscribe.Group(jobGroup)), subscribe.To(quickTopic, quick, subscribe.Group(jobGroup))}
	// Without its other subscriptions, the group's queue would stop being ordered.
	if p.workers == 0 && !slices.ContainsFunc(p.subscriptions, func(s *subscription) bool { return s.group == defaultGroup && s.ordered }) {
		subs = append(subs, subscribe.To(jobTopic, job))
	}
	return subs
}

// waitsForJobs reports whether long jobs occupy all workers that could take over a row after one
// instance was killed. With the default Concurrency, other subscriptions have a spare one.
func (w *world) waitsForJobs(ctx context.Context, row *storage.Row) bool {
	if row.Group == "" || w.workers == 0 && row.Topic != jobTopic {
		return false
	}
	jobs := filter(w.list(ctx, storage.Filter{Box: storage.Inbox, Group: row.Group, Topic: jobTopic}), func(r *storage.Row) bool { return !r.Final && r.OwnerLiving })
	return len(jobs) >= w.defaultWorkers()*max(1, w.instances-1)
}

package simulation

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

const (
	jobLease = 6 * time.Second
	// jobSlack is how long a job without a key may take once the processes have settled. An unroutable row's own retry
	// would come later. A job with a key can need a poll in two processes for each job before it.
	jobSlack, slackPerJobOfKey = 12 * time.Second, 2 * time.Second
)

// jobWorld runs a jobPlan.
type jobWorld struct {
	*report
	*jobPlan

	store  *memstore.Store
	shared storage.Storage

	mu        sync.Mutex
	dice      dice
	running   map[int]*cap.Bus
	ids       []string // of the jobs
	arrivals  []string // ids, in the order of their first inbox row
	runs      map[int][]time.Duration
	transfers map[string]int
}

func simulateJobs(ctx context.Context, plan *jobPlan, r *report) {
	r.epoch = time.Now().Add(-startTime)
	w := &jobWorld{
		report: r, jobPlan: plan, store: memstore.New(memstore.Config{}), dice: newDice(plan.seed),
		running: map[int]*cap.Bus{}, runs: map[int][]time.Duration{}, transfers: map[string]int{},
	}
	w.shared = w.store
	if plan.announces {
		w.shared = faultstore.Announcing(w.store)
	}
	end := plan.settled(jobLease) + jobSlack + time.Duration(len(plan.jobs))*slackPerJobOfKey
	var processes sync.WaitGroup
	for i := range plan.processes {
		processes.Go(func() { w.runProcess(ctx, i, end) })
	}
	time.Sleep(time.Millisecond) // the first process starts
	for i := range plan.jobs {
		w.publish(ctx, i)
	}
	processes.Wait()
	w.check()
}

// runProcess starts and ends a process as planned, or stops it at the end of the run.
func (w *jobWorld) runProcess(ctx context.Context, i int, end time.Duration) {
	p := w.processes[i]
	time.Sleep(p.start)
	var dead atomic.Bool
	opts := cap.Options{
		Storage: w.database(&dead), Registry: &subscribe.Registry{}, DefaultGroupName: "jobs", Logger: slog.New(slog.DiscardHandler),
		FallbackWindow: jobLease, FailedRetryInterval: 5 * time.Minute, AllowUnroutable: p.allowUnroutable, KeyRun: w.keyRun,
	}
	for _, kind := range p.kinds {
		opts.Subscriptions = append(opts.Subscriptions, subscribe.To(kind, func(_ context.Context, job int) error {
			w.tracef("process %d runs job %d", i, job)
			w.mu.Lock()
			defer w.mu.Unlock()
			w.runs[job] = append(w.runs[job], w.now())
			return nil
		}))
	}
	if !p.unstarted {
		opts.Transport = memqueue.New(memqueue.Config{})
	}
	bus, err := cap.New(opts)
	if err == nil && !p.unstarted {
		err = bus.Start(ctx)
	}
	if err != nil {
		w.expectNoError("start", err)
		return
	}
	w.mu.Lock()
	w.running[i] = bus
	w.mu.Unlock()
	if p.end > 0 {
		end = p.end
	}
	time.Sleep(end - w.now())
	w.mu.Lock()
	delete(w.running, i)
	w.mu.Unlock()
	time.Sleep(time.Microsecond) // a Publish at this instant returns
	dead.Store(p.killed)
	if err := bus.Stop(ctx); !p.killed {
		w.expectNoError("stop", err)
	}
}

// database returns a process's connection to the storage.
func (w *jobWorld) database(dead *atomic.Bool) storage.Storage {
	return faultstore.Wrap(w.shared, faultstore.Hooks{
		Before: func(_ context.Context, c faultstore.Call) error {
			switch {
			case dead.Load():
				return errKilled
			case (c.Method == "Announce" || c.Method == "Transfer") && w.fails():
				return errStatement
			}
			return nil
		},
		Transfer: func(ctx context.Context, m faultstore.Member, to int64, ids []storage.ID) error {
			w.tracef("%d transfers %v to %d", m.Number(), ids, to)
			w.mu.Lock()
			for _, id := range ids {
				w.transfers[id.String()]++
			}
			w.mu.Unlock()
			if err := m.Transfer(ctx, to, ids...); err != nil || !w.fails() {
				return err
			}
			return errStatement // the reply is lost
		},
		TakeOver: func(ctx context.Context, m faultstore.Member, q storage.Query) ([]*storage.Record, error) {
			recs, err := m.TakeOver(ctx, q)
			if q.Unowned && len(recs) > 0 && w.fails() {
				return nil, errStatement // the reply to a probe is lost
			}
			return recs, err
		},
		Accept: func(ctx context.Context, m faultstore.Member, recs []*storage.Record) ([]*storage.Record, error) {
			w.mu.Lock()
			defer w.mu.Unlock()
			fresh, err := m.Accept(ctx, recs...)
			for _, rec := range fresh {
				w.arrivals = append(w.arrivals, rec.MessageID)
			}
			return fresh, err
		},
	})
}

func (w *jobWorld) fails() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.dice.percent(w.faults)
}

func (w *jobWorld) publish(ctx context.Context, i int) {
	job := w.jobs[i]
	time.Sleep(job.at - w.now())
	id := cap.NewID()
	options := []cap.PublishOption{cap.WithID(id)}
	if job.key != "" {
		options = append(options, cap.WithKey(job.key))
	}
	var bus *cap.Bus
	w.mu.Lock()
	w.ids = append(w.ids, id)
	for n := job.publisher; bus == nil; n++ {
		bus = w.running[n%len(w.processes)]
	}
	w.mu.Unlock()
	w.tracef("job %d is %s: %s, key %q", i, id, job.kind, job.key)
	w.expectNoError("publish", bus.Publish(ctx, cap.NoTx, job.kind, i, options...))
}

func (w *jobWorld) check() {
	kills := len(filter(w.processes, func(p plannedProcess) bool { return p.killed }))
	ends := len(filter(w.processes, func(p plannedProcess) bool { return p.end > 0 }))
	earlier := map[string][]int{} // the jobs of each key
	for i, job := range w.jobs {
		runs := w.runs[i]
		before := earlier[job.key]
		deadline := w.settled(jobLease) + jobSlack + time.Duration(len(before))*slackPerJobOfKey
		switch {
		case len(runs) == 0:
			w.violate(lostMessage, "job %d has not run", i)
			continue
		case len(runs) > 1+kills:
			w.violate(repeatedEffect, "job %d ran at %v", i, runs)
		case runs[0] > deadline:
			w.violate(lateArrival, "job %d ran at %v, after %v", i, runs[0], deadline)
		}
		// A job moves once, again if its worker ends, and along with each job before it.
		if n := w.transfers[w.ids[i]]; n > (1+ends)*(1+len(before)) {
			w.violate(busyLoop, "job %d was transferred %d times", i, n)
		}
		if len(before) > 0 && slices.Index(w.arrivals, w.ids[i]) < slices.Index(w.arrivals, w.ids[before[len(before)-1]]) {
			w.violate(inversion, "job %d reached the inbox before job %d", i, before[len(before)-1])
		}
		if job.key != "" {
			earlier[job.key] = append(before, i)
		}
	}
	for _, rec := range w.store.Records(storage.Outbox) {
		if rec.Status != storage.Succeeded || rec.Retries > 0 {
			w.violate(miscounted, "outbox row %v is %v after %d failed attempts", rec.ID, rec.Status, rec.Retries)
		}
	}
}

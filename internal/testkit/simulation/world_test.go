package simulation

import (
	"context"
	"slices"
	"sync"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/memstore"
)

// stuckAfter is the time without any progress after which a run is abandoned.
const stuckAfter = 10 * time.Minute

// world is one run of a scenario.
type world struct {
	*scenario
	*report

	store    *memstore.Store
	broker   *broker
	operator *operator.Operator // It has its own connection, which never fails.
	running  sync.WaitGroup     // the supervisors, and killed buses that are being stopped

	// mu guards the fields below, and all that they refer to. It is never held while time passes.
	mu sync.Mutex
	history
	current        []*process // by instance
	releases       []release  // by instance
	databaseFaults []*databaseFault
	closing        bool
	lockHolders    int             // the running calls of counterSubscription
	afterKeyOutage string          // what the handler of outageTopic has got
	announced      []time.Duration // when the broadcasts were published
}

// simulate runs a scenario in the caller's synctest bubble.
func simulate(ctx context.Context, sc *scenario, r *report) {
	r.epoch = time.Now()
	w := &world{
		scenario: sc, report: r, history: newHistory(sc), current: make([]*process, sc.instances),
		store: memstore.New(memstore.Config{}), broker: newBroker(), releases: make([]release, sc.instances),
	}
	var err error
	if w.operator, err = operator.New(w.store, operator.Config{}); err != nil {
		w.expectNoError("create the operator", err)
		return
	}
	for i := range sc.instances {
		w.running.Go(func() { w.supervise(ctx, i) })
	}
	defer w.shutDown()
	time.Sleep(startTime)

	var script sync.WaitGroup
	script.Go(func() { w.publishAll(ctx) })
	for _, e := range sc.events {
		script.Go(func() {
			w.sleepUntil(e.at)
			w.tracef("event: %s", e.text)
			e.run(ctx, w)
		})
	}
	stopTimers := w.runTimers(ctx)
	script.Wait()
	stopTimers()
	w.pauseTicks(ctx)
	finished := w.awaitEnd(ctx)
	w.locked(func() { w.check(ctx, finished) })
	if finished {
		w.checkBroadcasts()
		w.checkHealth(ctx)
	}
	if finished && sc.longStop.length > 0 {
		w.runLongStop(ctx)
	}
}

// awaitEnd waits until no work is left, and reports false if that does not happen.
func (w *world) awaitEnd(ctx context.Context) bool {
	var last []string
	for progress := w.now(); ; {
		time.Sleep(time.Second + w.now()/30)
		synctest.Wait()
		var pending []string
		var held []*delivery
		w.locked(func() { pending, held = w.pendingWork(ctx) })
		if len(pending) == 0 {
			return true
		}
		if !slices.Equal(pending, last) {
			last, progress = pending, w.now()
		}
		if w.now()-progress > stuckAfter+w.now()/2 || w.now() > 6*time.Hour {
			w.violate(stuck, "%d items are unfinished since %v, such as %q", len(pending), progress, pending[:min(3, len(pending))])
			return false
		}
		for _, d := range held {
			w.releaseKey(ctx, d)
		}
	}
}

// pendingWork describes what has not finished, and returns the messages that hold their keys.
func (w *world) pendingWork(ctx context.Context) (pending []string, held []*delivery) {
	for _, box := range []storage.Box{storage.Outbox, storage.Inbox} {
		for _, r := range w.store.Records(box) {
			if !r.Position.DueAt.IsZero() {
				pending = append(pending, box.String()+" "+r.Topic+" "+r.MessageID+" "+r.State().String()+" "+r.LastError)
			}
			if r.Held() {
				held = append(held, w.deliveryOfRow(r))
			}
		}
	}
	if w.broker.busy(ctx) {
		pending = append(pending, "messages at the broker")
	}
	if slices.ContainsFunc(w.disturbances, func(d *disturbance) bool { return d.end == never }) {
		pending = append(pending, "a restart")
	}
	if len(pending) == 0 {
		pending = w.pendingSagas(ctx)
	}
	return pending, held
}

func (w *world) shutDown() {
	w.locked(func() {
		w.closing = true
		for _, p := range w.current {
			p.requestStop()
		}
	})
	w.running.Wait()
	time.Sleep(time.Second) // Calls that only wait for the simulated latency are not leaks.
}

func (w *world) locked(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
}

func (w *world) sleepUntil(at time.Duration) { time.Sleep(at - w.now()) }

// sleep waits for d, or returns the error of ctx.
func sleep(ctx context.Context, d time.Duration) error {
	if d > 0 {
		timer := time.NewTimer(d)
		defer timer.Stop()
		select {
		case <-timer.C:
		case <-ctx.Done():
		}
	}
	return ctx.Err()
}

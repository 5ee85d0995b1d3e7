package simulation

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/capbus/gocap/operator"
)

// workersChange is a number of workers that the operator has stored for a period.
type workersChange struct {
	period

	sub     *subscription
	workers int
}

// drawWorkersChange sometimes changes the workers of one subscription around a burst.
func (sc *scenario) drawWorkersChange(d dice) {
	if !d.percent(30) {
		return
	}
	s := oneOf(d, sc.subscriptions...)
	workers := oneOf(d, 1, 1, 3, 32, operator.MaxWorkers)
	length := pauseSync + d.upTo(30*time.Second)
	expiry := oneOf(d, length, operator.DefaultWorkersFor)
	at := max(0, oneOf(d, sc.bursts...).at-d.upTo(2*pauseSync))
	text := fmt.Sprintf("give %v %d workers for %v, and restore them after %v", s, workers, expiry, length)
	sc.events = append(sc.events, event{at, text, func(ctx context.Context, w *world) {
		id := operator.SubscriptionID{Group: s.group, Subscriber: s.name}
		_, err := w.operator.SetWorkers(ctx, id, workers, operator.WorkersOptions{For: expiry, Force: true})
		isFixed := s.brokerRetry || s.sequential || s.kind == sagaCoordinator
		if isFixed && (err == nil || errors.Is(err, operator.ErrFixedWorkers)) { // If it was stored while no instance ran, they must ignore it.
			return
		}
		w.expectNoError("set the workers", err)
		w.locked(func() { w.workersChange = workersChange{period{w.now(), w.now() + length}, s, workers} })
		time.Sleep(length)
		_, err = w.operator.RestoreWorkers(ctx, id)
		w.expectNoError("restore the workers", err)
	}})
}

// workersAt returns the most calls of a handler that may run in an instance when one of them starts.
func (w *world) workersAt(s *subscription, start time.Duration) int {
	c := w.workersChange
	if c.sub == nil || c.sub.group != s.group || c.sub.name != s.name || start < c.start {
		return w.workersOf(s)
	}
	hidden := slices.ContainsFunc(w.disturbances, func(d *disturbance) bool {
		return (d.kind == databaseOutage || d.kind == failingCalls) && d.overlaps(period{c.start, start})
	})
	startsLate := s.limited() || s.size > 1 // A worker that has its turn may still wait for a permit, or make several calls.
	recent := period{start - pauseSync - slack, start}
	switch {
	case hidden, startsLate, recent.contains(c.start), recent.contains(c.end):
		return max(c.workers, w.workersOf(s))
	case c.contains(start):
		return c.workers
	}
	return w.workersOf(s)
}

// drawWorkersChanges lets the operator change the workers of some handlers between the releases.
func (p *plan) drawWorkersChanges(d dice) {
	for i, r := range p.rollouts {
		if name := r.program.storedName(oneOf(d, planPatterns()...)); name != "" && d.percent(50) {
			p.rollouts[i].workers = map[string]int{name: oneOf(d, 1, 8)}
		}
	}
}

// setWorkers makes changes that outlast the following releases, which may rename or remove their subscriptions.
func (f *fleet) setWorkers(ctx context.Context, byName map[string]int) {
	op, err := operator.New(f.store, operator.Config{})
	f.expectNoError("create an operator", err)
	for name, workers := range byName {
		_, err := op.SetWorkers(ctx, operator.SubscriptionID{Group: defaultGroup, Subscriber: name}, workers, operator.WorkersOptions{})
		isRefused := errors.Is(err, operator.ErrFixedWorkers)
		if isSequence := f.sequential && !f.switches || f.switches && isRefused; !isSequence || name != planOrder {
			f.expectNoError("set the workers", err)
		} else if !isRefused {
			f.violate(limitExceeded, "setting the workers of a sequential order returns %v", err)
		}
	}
}

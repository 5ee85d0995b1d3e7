package engine

import (
	"context"
	"sync"
	"time"

	"github.com/capbus/gocap/internal/util/notify"
	"github.com/capbus/gocap/storage"
)

// gate starts the rows that need a write before their attempt. It claims delayed rows in
// batches. Rows recovered from a crash pass one for each worker, then alone, to isolate a poison
// message; Executor.Begin claims them. After two crashes a row waits for Probation, so
// that an unrelated crash loop does not fail healthy messages.
type gate struct {
	executor *Executor
	wake     chan struct{}

	mu      sync.Mutex
	delayed []*Row
	queues  map[queueKey]*recoveryQueue // those that have rows
	under   map[*Row]struct{}           // admitted and in flight
	proven  bool                        // the process has been up for Probation
}

func (g *gate) add(r *Row) {
	g.mu.Lock()
	kept := g.queue(r)
	g.mu.Unlock()
	switch {
	case !kept:
		g.executor.leave(r)
	case g.executor.Draining():
		g.drop()
	default:
		notify.Signal(g.wake)
	}
}

// queue reports false when the row is to wait in the table.
func (g *gate) queue(r *Row) bool {
	if r.Takeovers == 0 {
		r.claim = planned
		g.delayed = append(g.delayed, r)
		return true
	}
	l := g.recoveryQueue(r)
	switch {
	case r.Takeovers == 1:
		r.claim = suspect
		l.suspects = append(l.suspects, r)
	case len(l.isolated) >= g.executor.cfg.Waiting:
		return false
	default:
		r.claim = alone
		l.isolated = append(l.isolated, r)
	}
	return true
}

// drop empties the queues: nothing was written for these rows.
func (g *gate) drop() {
	g.mu.Lock()
	waiting := g.delayed
	g.delayed = nil
	for _, l := range g.queues {
		waiting = append(append(waiting, l.suspects...), l.isolated...)
		l.suspects = nil
		l.isolated = nil
		g.tidy(l)
	}
	g.mu.Unlock()
	g.executor.leave(waiting...)
}

func (g *gate) run(ctx context.Context) {
	probation := time.NewTimer(g.executor.cfg.Probation)
	defer probation.Stop()
	for {
		if batch := g.next(); len(batch) > 0 {
			g.start(ctx, batch)
			continue
		}
		select {
		case <-g.wake:
		case <-probation.C:
			g.mu.Lock()
			g.proven = true
			g.mu.Unlock()
		case <-g.executor.closing:
			g.drop()
			return
		case <-ctx.Done():
			g.drop()
			g.release()
			return
		}
	}
}

// next takes rows of one lease that may start now. Recovered rows go first, because
// they are too few to delay the others.
func (g *gate) next() []*Row {
	g.mu.Lock()
	defer g.mu.Unlock()
	if batch := g.nextIsolated(); len(batch) > 0 {
		return batch
	}
	for _, l := range g.queues {
		if batch := cut(&l.suspects, l.slots-l.running); len(batch) > 0 {
			l.running += len(batch)
			return g.enter(l, batch)
		}
	}
	return cut(&g.delayed, g.executor.cfg.Batch)
}

// nextIsolated takes a row to run alone. Only one runs across all queues, or each
// would be blamed for the other's crash.
func (g *gate) nextIsolated() []*Row {
	if !g.proven {
		return nil
	}
	for _, l := range g.queues { // the trial decides which queue goes first
		if l.alone || len(l.isolated) == 0 || !g.mayTry(l.isolated[0]) {
			continue
		}
		l.alone = true
		return g.enter(l, cut(&l.isolated, 1))
	}
	return nil
}

// mayTry reports whether a row that runs alone may go to a worker. A limited row begins its trial only
// when it has its permit. It waits here for its subscription's turn, because waiting with the permit
// would stop the subscription's other messages.
func (g *gate) mayTry(r *Row) bool {
	if g.executor.limited(r) {
		return r.Lease.renewer.trial.hasTurn(r, g.wake)
	}
	return r.Lease.renewer.trial.begin(r, g.executor.cfg.Probation, g.wake)
}

// cut takes up to n rows of the first row's lease off the queue.
func cut(queue *[]*Row, n int) []*Row {
	q, k := *queue, 0
	for k < len(q) && k < n && q[k].Lease == q[0].Lease {
		k++
	}
	*queue = q[k:]
	return q[:k:k]
}

// start starts rows of one kind. It claims delayed ones first, so that they can no longer be cancelled.
func (g *gate) start(ctx context.Context, batch []*Row) {
	e := g.executor
	if batch[0].recovered() {
		for _, r := range batch {
			e.start(r)
		}
		return
	}
	claimed, err := e.claim(ctx, batch)
	for _, r := range batch {
		switch rec := claimed[r.ID]; {
		case err != nil:
			// One of the rows may be locked. Keeping it in flight until it can be written keeps it
			// out of later batches.
			e.recorder.late.add(completion{row: r, outcome: storage.Outcome{ID: r.ID, Kind: storage.Release}, done: e.onSettled})
		case rec == nil: // cancelled or taken over
			e.Done(r)
		default:
			r.Record = rec
			e.start(r)
		}
	}
}

package engine

import (
	"time"

	"github.com/capbus/gocap/internal/util/notify"
	"github.com/capbus/gocap/storage"
)

// queueKey identifies the rows that wait for the same workers.
type queueKey struct {
	group, subscriber string
	tenant            string // see Config.Tenant
	final             bool
}

// queueKeyOf returns the key of a row's queue, without a tenant.
func queueKeyOf(r *Row) queueKey {
	return queueKey{group: r.Group, subscriber: r.Subscriber, final: r.failed()}
}

// recoveryQueue holds the recovered rows of one subscription. Each has its own slots, so that
// slow handlers do not delay other subscriptions.
type recoveryQueue struct {
	key                queueKey
	suspects, isolated []*Row // after one crash, and after several
	slots              int    // for suspects
	running            int    // suspects that hold a slot
	alone              bool   // an isolated row holds a slot
}

// slot is the gate's state for an admitted row. The gate's mutex guards it.
type slot struct {
	gate          *gate
	recoveryQueue *recoveryQueue // nil once the slot is freed
	expiry        *time.Timer    // frees the slot after Probation
	// claimed means that the row's takeovers may be incremented and not yet reset.
	claimed bool
}

// recoveryQueue returns the row's queue, creating it if needed.
func (g *gate) recoveryQueue(r *Row) *recoveryQueue {
	key := queueKeyOf(r)
	// Rows that run alone share a queue, because each would otherwise keep a worker while it awaits its trial.
	if tenant := g.executor.cfg.Tenant; tenant != nil && !key.final && r.Takeovers == 1 {
		key.tenant = tenant(r.Record)
	}
	l := g.queues[key]
	if l == nil {
		l = &recoveryQueue{key: key, slots: g.executor.cfg.Suspects}
		if workers := g.executor.cfg.Workers; workers != nil && !key.final {
			l.slots = max(l.slots, workers(r.Record))
		}
		g.queues[key] = l
	}
	return l
}

// tidy forgets a queue that has nothing left.
func (g *gate) tidy(l *recoveryQueue) {
	if len(l.suspects)+len(l.isolated)+l.running == 0 && !l.alone {
		delete(g.queues, l.key)
	}
}

// enter gives slots to rows that are about to start.
func (g *gate) enter(l *recoveryQueue, batch []*Row) []*Row {
	for _, r := range batch {
		r.slot = &slot{gate: g, recoveryQueue: l}
		g.under[r] = struct{}{}
	}
	return batch
}

// bypass admits a recovered row that takes up no slot of its subscription.
func (g *gate) bypass(r *Row) {
	g.mu.Lock()
	defer g.mu.Unlock()
	r.claim = batched
	g.enter(nil, []*Row{r})
}

// markClaimed marks and returns the recovered rows that are not claimed yet.
func (g *gate) markClaimed(rs []*Row) (marked []*Row) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, r := range rs {
		if r.recovered() && !r.slot.claimed {
			r.slot.claimed = true
			marked = append(marked, r)
		}
	}
	return marked
}

// vacate frees the slot of a row.
func (g *gate) vacate(r *Row) {
	l := r.slot.recoveryQueue
	switch {
	case l == nil:
		return
	case r.claim == alone:
		l.alone = false
	default:
		l.running--
	}
	r.slot.recoveryQueue = nil
	g.tidy(l)
}

// began starts the timer after which a running row frees its slot. The wait for a
// worker does not count, or recovered rows would pile up and then start together.
func began(rs ...*Row) {
	for _, r := range rs {
		if r.slot == nil {
			continue
		}
		g := r.slot.gate
		g.mu.Lock()
		if r.slot.recoveryQueue != nil && r.slot.expiry == nil {
			r.slot.expiry = time.AfterFunc(g.executor.cfg.Probation, func() { g.passed(r) })
		}
		g.mu.Unlock()
	}
}

func (g *gate) passed(r *Row) {
	g.mu.Lock()
	g.vacate(r)
	g.mu.Unlock()
	notify.Signal(g.wake)
}

// ended removes a row from the gate. It may be called for any row, and repeatedly.
func (g *gate) ended(r *Row) {
	if r.slot == nil {
		return
	}
	g.mu.Lock()
	delete(g.under, r)
	g.vacate(r)
	if r.slot.expiry != nil {
		r.slot.expiry.Stop()
	}
	r.Lease.renewer.trial.end(r)
	g.mu.Unlock()
	notify.Signal(g.wake)
}

// unclaim clears the row's claim and reports whether it was still open.
func (g *gate) unclaim(r *Row) bool {
	if r.slot == nil {
		return false
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	claimed := r.slot.claimed
	r.slot.claimed = false
	return claimed
}

// release undoes the claims of all running rows at shutdown, including those whose
// handler never returns. Outcomes that arrive later are still stored.
func (g *gate) release() {
	var cut []*Row
	g.mu.Lock()
	for r := range g.under {
		if r.slot.claimed {
			r.slot.claimed = false
			cut = append(cut, r)
		}
	}
	g.mu.Unlock()
	for _, r := range cut {
		g.executor.recorder.add(completion{
			row: r, outcome: storage.Outcome{ID: r.ID, Kind: storage.Release, Claimed: true}, early: true,
			done: func(*Row, storage.Outcome, bool) {},
		})
	}
}

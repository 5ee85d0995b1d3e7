package simulation

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
)

// drawRepublication publishes the ids of some messages again, as if their rows had left the outbox.
func (sc *scenario) drawRepublication(d dice) {
	if !d.percent(30) {
		return
	}
	sc.republishes = true
	at, onlyFailed := oneOf(d, sc.bursts...).at+d.upTo(oneOf(d, time.Second, 20*time.Second)), d.percent(70)
	text := fmt.Sprint("publish the ids of sent messages again; only of failed ones: ", onlyFailed)
	sc.events = append(sc.events, event{at, text, func(ctx context.Context, w *world) {
		for _, m := range w.messages {
			if !m.startsSaga() && m.delay == 0 && w.lifetime == 0 {
				w.republish(ctx, m, onlyFailed)
			}
		}
	}})
}

// drawPostponedCallbacks publishes the ids of failed messages again while their callbacks are postponed.
func (sc *scenario) drawPostponedCallbacks(d dice) {
	if sc.sagaTimeout > 0 || sc.lifetime > 0 || sc.republishes || !d.percent(25) {
		return
	}
	at := oneOf(d, sc.bursts...).at + d.upTo(20*time.Second)
	sc.events = append(sc.events, event{0, fmt.Sprint("postpone all callbacks, and publish the ids of failed messages again at ", at), func(ctx context.Context, w *world) {
		defer w.disturb(missingSubscription)() // the new publications wait as unmatched rows
		w.locked(func() { w.postponing = true })
		defer w.locked(func() { w.postponing = false })
		w.sleepUntil(at)
		for _, m := range w.messages {
			if m.delay == 0 {
				w.republish(ctx, m, true)
			}
		}
		time.Sleep(15 * time.Second)
	}})
}

func (w *world) republish(ctx context.Context, m *message, onlyFailed bool) {
	var p *process
	failed := map[*delivery]*storage.Row{}
	w.locked(func() {
		p = w.current[m.number%w.instances]
		for _, s := range w.subscribersOf(m) {
			d := w.deliveryTo(s, m)
			if row := w.rowOf(ctx, d); row != nil && row.State() == storage.StateFailed && w.timeOf(row.AddedAt) < w.now() {
				failed[d] = row
			}
		}
	})
	if len(failed) == 0 && onlyFailed {
		return
	}
	deleted, err := w.operator.Delete(ctx, operator.Published, m.id())
	if w.expectNoError("delete a sent message", err); deleted.Done == 0 {
		return
	}
	err = p.bus.InTx(ctx, func(ctx context.Context, tx cap.Tx) error { return p.publishMessage(ctx, tx, m) })
	w.tracef("instance %d publishes %v again: %v", p.instance, m, err)
	w.locked(func() {
		w.publications[m.number].republished = w.now()
		for d, row := range failed {
			if err == nil {
				d.superseded = row
			}
		}
	})
}

// supersede records that a new publication has replaced a failed row. Like an operator's retry, that lets the message run again.
func (p *process) supersede(ctx context.Context, m faultstore.Member, failed storage.ID, rec *storage.Record) (inserted bool, err error) {
	p.recordArrivals([]*storage.Record{rec})
	holdsPlace := rec.Fault != "" && rec.FaultHold // editHeld follows
	p.locked(func() {
		if inserted, err = m.Supersede(ctx, failed, rec); inserted && !holdsPlace {
			p.recordRerun(rec)
		}
	})
	return inserted, cmp.Or(err, p.injectFault(ctx, acceptReply))
}

// editHeld is supersede for a held row.
func (p *process) editHeld(ctx context.Context, f storage.Filter, from, to storage.Content) (edited bool, err error) {
	p.locked(func() {
		if edited, err = p.store.Edit(ctx, f, from, to); edited {
			p.recordRerun(p.rows[f.IDs[0]])
		}
	})
	return edited, err
}

// recordRerun verifies that each publication causes at most one. The caller holds world.mu.
func (w *world) recordRerun(rec *storage.Record) {
	d := w.deliveryOfRow(rec)
	if d == nil {
		return
	}
	d.requeues = append(d.requeues, w.now())
	if d.reruns++; d.reruns > 1 {
		w.violateFor(d, repeatedEffect, "a duplicate has replaced its failed row at %v", w.now())
	}
}

// checkRepublication verifies that only a new publication has replaced a failed row, and that none was dropped.
func (w *world) checkRepublication(d *delivery, row *storage.Row) {
	if d.reruns > 0 && w.publications[d.msg.number].republished == 0 {
		w.violateFor(d, repeatedEffect, "a duplicate has replaced its failed row")
	}
	if was := d.superseded; was != nil && row != nil && row.ID == was.ID && !row.Erased && len(d.requeues) == 0 {
		w.violateFor(d, lostMessage, "it had failed at %v, and its new publication was dropped", w.timeOf(was.UpdatedAt))
	}
}

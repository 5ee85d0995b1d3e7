package simulation

import (
	"context"
	"slices"

	"github.com/capbus/gocap/storage"
)

// checkOutbox verifies that exactly the committed messages were sent, and none before its time.
func (w *world) checkOutbox() {
	for _, m := range w.messages {
		pub := w.publications[m.number]
		switch wanted, sent := pub.committed && !pub.cancelled, len(pub.sends) > 0; {
		case sent && !wanted:
			w.violate(phantom, "message %v was sent, although it was rolled back or cancelled", m)
		case wanted && !sent:
			w.violate(lostMessage, "message %v was never sent", m)
		case sent && pub.sends[0] < pub.due:
			w.violate(sentEarly, "message %v was due at %v, and sent at %v", m, pub.due, pub.sends[0])
		}
	}
	for _, r := range w.store.Records(storage.Outbox) {
		if r.Status != storage.Succeeded || r.Retries > 0 { // The broker never refuses a message.
			w.violate(wronglyFailed, "outbox row %v is %v after %d failed attempts: %s", r.ID, r.Status, r.Retries, r.LastError)
		}
	}
}

// checkEnd compares the final state of a message with what its handler has done.
func (w *world) checkEnd(ctx context.Context, d *delivery, row *storage.Row) {
	if w.derivedIDs && d.sub.publishes && len(d.results) > 1 {
		w.violateFor(d, wrongEffects, "its result has %d derived ids", len(d.results))
	}
	if most := 1 + len(d.requeues); max(len(d.commits), len(d.results), d.auditRows) > most {
		w.violateFor(d, wrongEffects, "its writes committed at %v, and it has %d results and %d audit rows", d.commits, len(d.results), d.auditRows)
	}
	switch {
	case d.sub.inSaga(), d.parked, d.expired && (d.sub.brokerRetry || row != nil && row.Erased && !row.Compacted()):
	case row != nil && row.Status == storage.Succeeded && row.LastError == storage.ExpiredNote:
		if !d.expired || len(d.requeues) == 0 && len(d.commits) > 0 {
			w.violateFor(d, wrongEffects, "it is stored as expired, but has not expired or has committed")
		}
	case row != nil && w.wasReplaced(d, row):
		w.checkReplaced(ctx, d, row)
	case d.sub.brokerRetry:
		w.checkSuccess(d)
	case row == nil:
		w.violateFor(d, lostMessage, "it has no inbox row")
	case row.Status == storage.Succeeded:
		if w.checkSuccess(d); len(d.withdrawals) == 0 && row.Compacted() != w.keepOnlyIDs {
			w.violateFor(d, wrongEffects, "it has succeeded, and its row is compacted: %t", row.Compacted())
		}
	case row.Compacted():
		w.violateFor(d, lostMessage, "it has lost its content without succeeding")
	case len(d.requeues) == 0 && len(d.commits)+len(d.results)+d.auditRows > 0:
		w.violateFor(d, wrongEffects, "it has failed, but its transaction has committed")
	}
	if row != nil {
		w.checkCallbacks(d, row)
	}
}

func (w *world) checkSuccess(d *delivery) {
	switch {
	case w.succeedsByMiddleware(d):
	case !slices.ContainsFunc(d.entries, func(e *entry) bool { return e.succeeded }):
		w.violateFor(d, lostMessage, "it counts as handled, but none of its %d calls has succeeded", len(d.entries))
	case d.sub.usesTx && len(d.commits) == 0:
		w.violateFor(d, wrongEffects, "it has succeeded without its writes")
	case d.auditRows == 0 && w.has(d.sub, audit) && !w.has(d.sub, memoryTracker): // Its key outlasts a failed commit.
		w.violateFor(d, wrongEffects, "it has succeeded without the writes of its middleware")
	case (d.sub.publishes || d.sub.kind == replyHandler) && len(d.results) == 0:
		w.violateFor(d, wrongEffects, "it has succeeded without its reply or the message that it published")
	}
}

func (w *world) succeedsByMiddleware(d *delivery) bool {
	return d.msg.behavior == unwanted && w.has(d.sub, skipping) || d.msg.behavior == ignorable && w.has(d.sub, onError)
}

func (w *world) checkCallbacks(d *delivery, row *storage.Row) {
	least, most := 0, len(d.requeues)
	if row.Status == storage.Failed {
		most += 1 + len(w.interruptions)
		if len(d.withdrawals) == 0 {
			least = 1
		}
	}
	if d.callbacks < least || d.callbacks > most {
		w.violateFor(d, wrongCallbacks, "it is %v, and had %d failure callbacks", row.Status, d.callbacks)
	}
}

// checkNotTerminal verifies that a message does not start after its end was stored.
func (w *world) checkNotTerminal(ctx context.Context, e *entry) {
	row := w.rowOf(ctx, e.delivery)
	if row != nil && row.Final && (row.Compacted() || !row.Erased && !row.Withdrawn()) {
		w.violateFor(e.delivery, ranTerminal, "it has %v at %v, and starts at %v", row.Status, w.timeOf(row.UpdatedAt), w.now())
	}
}

// checkWithdrawals verifies that no handler starts after GiveUp or Erase has returned, unless its
// instance cannot read the database.
func (w *world) checkWithdrawals(d *delivery) {
	for _, withdrawal := range d.withdrawals {
		for _, e := range d.entries {
			since := period{withdrawal.start, e.call.start}
			if e.call.start > withdrawal.end && !slices.ContainsFunc(d.requeues, since.contains) && !e.call.process.interrupted(since) {
				w.violateFor(d, ranWithdrawn, "it was withdrawn at %v, before %v", withdrawal.end, e.call)
			}
		}
	}
}

package simulation

import (
	"context"

	"github.com/capbus/gocap/storage"
)

// check judges the history of a run. The caller holds world.mu.
func (w *world) check(ctx context.Context, finished bool) {
	for _, d := range w.deliveries {
		w.checkRepeats(d)
		w.checkOrder(d)
		w.checkLastValue(d)
		w.checkLifetime(d)
		w.checkWithdrawals(d)
	}
	for _, s := range w.subscriptions {
		w.checkLimits(s)
		w.checkTenantConcurrency(s)
		w.checkBreaker(s)
		w.checkAttempts(s)
	}
	if !finished {
		return
	}
	w.checkOutbox()
	w.checkGivenIDs(ctx)
	w.checkSagas(ctx)
	w.checkTicks()
	w.checkDeadlocks(ctx)
	w.checkEncryption()
	w.checkTimers(ctx)
	for _, d := range w.deliveries {
		if pub := w.publications[d.msg.number]; pub.committed && !pub.cancelled {
			w.checkEnd(ctx, d, w.rowOf(ctx, d))
			w.checkRepublication(d, w.rowOf(ctx, d))
		}
	}
	for _, s := range w.subscriptions {
		rows := w.list(ctx, storage.Filter{Box: storage.Inbox, Group: s.group, Subscriber: s.name})
		w.checkArrivalTimes(rows)
		w.checkEndTime(ctx, s)
	}
}

package simulation

import (
	"slices"
	"time"
)

// checkRepeats verifies that a handler that has had its effect is called again only for a cause
// that the manual names.
func (w *world) checkRepeats(d *delivery) {
	for i := 1; i < len(d.entries); i++ {
		if first, again := d.entries[i-1], d.entries[i]; first.succeeded && !w.mayRepeat(first, again) {
			w.violateFor(d, repeatedEffect, "%v is followed by %v", first.call, again.call)
		}
	}
}

func (w *world) mayRepeat(first, again *entry) bool {
	s, p := first.sub, first.call.process
	between := period{first.call.start, again.call.start}
	switch {
	case slices.ContainsFunc(first.requeues, between.contains):
		return true
	case s.brokerRetry && (w.sentAgain(first.delivery) || w.disturbed(between, brokerOutage)):
		return true // Without an inbox, duplicates are not detected.
	case s.brokerRetry && s.kind == replyHandler && p.callFailed(between, commitReply):
		return true // The instance cannot know that the reply is stored, so the broker delivers the request again.
	case slices.ContainsFunc(first.commits, func(at time.Duration) bool { return between.start < at && at < between.end }):
		return false
	case p.interrupted(between), w.txFailed(first, between):
		return true
	case s.latestOnly && w.withdrewKeyOf(first.delivery, between):
		return true // A success is stored with the end of all messages that it replaces, or not at all.
	case s.kind == batchHandler:
		// A batch is halved after an error, and rolled back after BatchErrors in the transaction. It
		// is also rolled back if middleware first asks for the transaction after the handler has used it.
		return !first.call.completed || s.usesTx && (first.call.namedFailures || w.has(s, opensTxLate) && s.size > 1)
	case s.sharesTx() && !w.runsAlone(first.delivery):
		// If one message of a shared transaction fails, the others run again. So does a message for
		// which middleware first asks for that transaction after the handler.
		return slices.ContainsFunc(w.visits[s], func(v *visit) bool {
			return v.process == p && v.failed && between.contains(v.end) && (!slices.Contains(first.visits, v) || w.has(s, opensTxLate))
		})
	}
	return false
}

// runsAlone reports whether middleware that is not TxSafe takes the transaction for d.
func (w *world) runsAlone(d *delivery) bool {
	return w.has(d.sub, opensTx) || w.has(d.sub, tenantInTx) && d.msg.tenant != ""
}

// txFailed reports whether the transaction of a call may have been unable to commit.
func (w *world) txFailed(e *entry, during period) bool {
	s, p := e.sub, e.call.process
	switch {
	case !s.usesTx && s.kind != replyHandler && !w.middlewareTakesTx(s):
		return false
	case p.callFailed(during, "Commit", "SettleTx", "SettleBatch"):
		return true
	case (s.kind == replyHandler || w.has(s, opensTxLate)) && p.callFailed(during, "Begin"): // They begin it after the handler.
		return true
	case s.timeout > 0 && e.call.end-e.call.start >= s.timeout:
		return true
	case s.sharesTx() && slices.ContainsFunc(w.calls[s], func(c *call) bool { return c.process == p && c.atDeadline && during.contains(c.end) }):
		return true // The timeout applies to the whole transaction.
	}
	// The transaction of a message that an operator withdraws cannot commit.
	during.start -= time.Duration(s.size) * s.work
	return s.size > 1 && slices.ContainsFunc(w.deliveries, func(other *delivery) bool {
		return other.sub == s && slices.ContainsFunc(other.withdrawals, during.overlaps)
	})
}

package simulation

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

const latestOnlyName = "LatestOnly"

// drawLatestOnly adds that option where the library allows it. Sometimes one instance runs for a while without it.
func (sc *scenario) drawLatestOnly(d dice) {
	for _, s := range sc.subscriptions {
		candidate := *s
		candidate.options = append(slices.Clip(s.options), option{latestOnlyName, "", subscribe.LatestOnly()})
		if !d.percent(70) || (&handler{sub: &candidate}).subscription(sc).Validate() != nil {
			continue
		}
		s.options = candidate.options
		s.latestOnly = true
		if length := d.upTo(20 * time.Second); d.percent(30) {
			text := fmt.Sprintf("run instance 0 without LatestOnly in %v for %v", s, length)
			sc.events = append(sc.events, event{d.upTo(oneOf(d, sc.bursts...).at), text, func(_ context.Context, w *world) {
				w.replace(0, release{handlesAll: s}, 0)
				time.Sleep(length)
				w.replace(0, release{}, 0)
			}})
		}
	}
}

// inRelease returns a subscription as a release declares it.
func (h *handler) inRelease(r release, mw []subscribe.Middleware) subscribe.Subscription {
	return h.subscriptionWith(h.scenario, filter(h.sub.options, func(o option) bool { return r.handlesAll != h.sub || o.name != latestOnlyName }), mw)
}

// expectsReply is true of all messages, except most of those that LatestOnly could skip.
func (sc *scenario) expectsReply(m *message) bool {
	subscribers := sc.subscribersOf(m)
	return m.number%7 == 0 || !slices.ContainsFunc(subscribers, func(s *subscription) bool { return s.latestOnly }) ||
		slices.ContainsFunc(subscribers, func(s *subscription) bool { return s.kind == replyHandler })
}

// mayReplace reports whether LatestOnly may skip an earlier message of a key for a later one.
func (sc *scenario) mayReplace(later, earlier *delivery) bool {
	sameTenant := !sc.tenantHeader || later.msg.tenant == earlier.msg.tenant
	return later.sub.latestOnly && sameTenant && later.msg.topicSuffix == earlier.msg.topicSuffix && !sc.expectsReply(earlier.msg)
}

// sameKey returns the other messages that a subscription orders with d.
func (w *world) sameKey(d *delivery) []*delivery {
	return filter(w.deliveries, func(other *delivery) bool {
		return other != d && other.sub == d.sub && d.msg.key != "" && other.msg.key == d.msg.key
	})
}

// wasReplaced reports whether a row has ended without a success of its own. Erase removes the note that says so.
func (w *world) wasReplaced(d *delivery, row *storage.Row) bool {
	if row.Status != storage.Succeeded {
		return false
	}
	erased := row.Erased && len(d.withdrawals) > 0
	handled := w.succeedsByMiddleware(d) || len(d.commits)+len(d.results)+d.auditRows > 0 ||
		!d.sub.usesTx && slices.ContainsFunc(d.entries, func(e *entry) bool { return e.succeeded })
	return row.LastError == storage.ReplacedNote || d.sub.latestOnly && erased && !handled
}

// checkReplaced verifies that a skipped message has ended together with the success of one that may replace it.
func (w *world) checkReplaced(ctx context.Context, d *delivery, row *storage.Row) {
	if len(d.requeues) == 0 && len(d.commits)+len(d.results)+d.auditRows > 0 {
		w.violateFor(d, wrongEffects, "it is stored as replaced, but its transaction has committed")
	}
	replaces := func(later *delivery) bool {
		if !w.mayReplace(later, d) || !slices.ContainsFunc(later.entries, func(e *entry) bool { return e.succeeded }) {
			return false
		}
		if len(later.requeues)+len(later.withdrawals)+len(d.withdrawals) > 0 { // An operator has changed the times.
			return true
		}
		end := w.rowOf(ctx, later)
		return end.Status == storage.Succeeded && end.LastError != storage.ReplacedNote && end.Position.Seq > row.Position.Seq && end.UpdatedAt.Equal(row.UpdatedAt)
	}
	if !slices.ContainsFunc(w.sameKey(d), replaces) {
		w.violateFor(d, lostMessage, "it is stored as replaced at %v, but no later message has succeeded then", w.timeOf(row.UpdatedAt))
	}
}

// checkLatestWins verifies that the data of e, which is starting, cannot overwrite newer data: no other call of its
// key runs, and no later message has succeeded.
func (w *world) checkLatestWins(ctx context.Context, e *entry) {
	if !e.sub.latestOnly || w.leftItsPlace(e.delivery) {
		return
	}
	for _, other := range filter(w.sameKey(e.delivery), func(other *delivery) bool { return len(other.entries) > 0 && !w.leftItsPlace(other) }) {
		last := other.entries[len(other.entries)-1]
		row := w.rowOf(ctx, other)
		switch {
		case other.index > e.index && row.Status == storage.Succeeded && row.LastError != storage.ExpiredNote:
			w.violateFor(e.delivery, inversion, "it starts at %v, after the success of message %v", w.now(), other.msg)
		case last.call.end == never && !last.call.process.interrupted(last.call.period) && !w.withdrewKeyOf(other, last.call.period):
			w.violateFor(e.delivery, inversion, "it starts at %v, during %v", w.now(), last.call)
		}
	}
}

func (w *world) leftItsPlace(d *delivery) bool {
	return len(d.requeues) > 0 || w.publications[d.msg.number].unmatched
}

// withdrewKeyOf reports whether an operator may have withdrawn a message with the key of d in a period.
func (w *world) withdrewKeyOf(d *delivery, during period) bool {
	return slices.ContainsFunc(append(w.sameKey(d), d), func(other *delivery) bool { return slices.ContainsFunc(other.withdrawals, during.overlaps) })
}

// drawLatestOnly adds the option to ordered handlers, and removes it, in any release.
func (p *plan) drawLatestOnly(d dice) {
	if !d.percent(40) {
		return
	}
	for i, r := range p.rollouts {
		next := program{}
		for _, pattern := range planPatterns() {
			if decl, ok := r.program[pattern]; ok {
				decl.latestOnly = d.percent(60) && (decl.inOrder && !p.sequential || !decl.inOrder && decl.ordered)
				next[pattern] = decl
			}
		}
		p.rollouts[i].program = next
	}
}

// hasLaterEffect reports whether a handler with LatestOnly has handled a later message with the key and topic of u.
func (f *fleet) hasLaterEffect(u *update, pattern string) bool {
	return slices.ContainsFunc(f.updates[slices.Index(f.updates, u)+1:], func(later *update) bool {
		return later.key == u.key && later.topic == u.topic && later.replacesIn[pattern]
	})
}

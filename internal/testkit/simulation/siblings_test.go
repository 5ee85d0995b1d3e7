package simulation

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/capbus/gocap/internal/message/pattern"
)

// siblingKeys stands for the topic in the keys that siblings share.
const siblingKeys = "siblings"

// drawSiblings sometimes adds subscriptions with the default order, whose topics alternate within the same keys.
func (sc *scenario) drawSiblings(d dice) {
	if !d.percent(30) {
		return
	}
	first := len(sc.messages)
	for i := range d.between(2, 3) {
		kind := oneOf(d, plainHandler, plainHandler, batchHandler, replyHandler)
		s := &subscription{kind: kind, topic: fmt.Sprint("sibling", i), hasSiblings: true}
		sc.drawMessages(d, sc.completeSubscription(d, s))
	}
	messages := sc.messages[first:]
	d.Shuffle(len(messages), func(i, j int) { messages[i].topic, messages[j].topic = messages[j].topic, messages[i].topic })
}

// endsSiblings reports whether a subscription with that option is no sibling of those without it.
func endsSiblings(option string) bool {
	return slices.Contains([]string{"Group", "Ordered", "Unordered"}, option)
}

// withSiblings returns s and the subscriptions for whose messages it may wait.
func (sc *scenario) withSiblings(s *subscription) []*subscription {
	return filter(sc.subscriptions, func(other *subscription) bool { return other == s || s.hasSiblings && other.hasSiblings })
}

// deliveryBefore returns the delivery of an earlier message that s must wait for, or nil.
func (h *history) deliveryBefore(sc *scenario, s *subscription, earlier *message) *delivery {
	for _, other := range sc.withSiblings(s) {
		if d := h.deliveryTo(other, earlier); d != nil {
			return d
		}
	}
	return nil
}

// checkLastValue verifies that no earlier message of a key has overwritten what d has written, in any sibling.
func (w *world) checkLastValue(d *delivery) {
	if !d.sub.hasSiblings || len(d.commits) == 0 || w.isExemptFromOrder(d) {
		return
	}
	for before := d.predecessor; before != nil; before = before.predecessor {
		isLater := func(at time.Duration) bool { return at > d.commits[0] }
		if slices.ContainsFunc(before.commits, isLater) && !w.isExemptFromOrder(before) && !d.ranWithout(before.sub) {
			w.violateFor(d, inversion, "message %v of %v has overwritten its value at %v", before.msg, before.sub, before.commits)
		}
	}
}

// ranWithout reports whether an instance that lacks a subscription, and so does not wait for it, has handled d.
func (d *delivery) ranWithout(s *subscription) bool {
	return slices.ContainsFunc(d.entries, func(e *entry) bool { return e.call.process.release.without == s })
}

// drawSiblings sometimes gives the handlers with disjoint topics either the default order or a shared one, anew in each
// release. It also makes calls fail that only siblings and moves need.
func (p *plan) drawSiblings(d dice) {
	p.failsEvery = oneOf[int64](d, 0, 2, 5)
	if !d.percent(40) {
		return
	}
	for i, r := range p.rollouts {
		next := maps.Clone(r.program)
		inOrder := d.percent(35)
		for _, topic := range disjointPatterns() {
			if decl, ok := next[topic]; ok && topic != anchorPattern {
				next[topic] = declaration{name: decl.name, faulty: decl.faulty, inOrder: inOrder}
			}
		}
		p.rollouts[i].program = next
	}
}

func (p program) hasDefaultOrder(topic string) bool {
	decl, ok := p[topic]
	return ok && !decl.ordered && !decl.inOrder && !decl.unordered
}

// keptTogether reports whether two handlers were siblings or had one order, in each release that can have influenced
// the first message.
func (f *fleet) keptTogether(first, second placedEffect) bool {
	separates := func(r *replica) bool {
		areSiblings := r.hasDefaultOrder(first.pattern) && r.hasDefaultOrder(second.pattern)
		shareOrder := r.program[first.pattern].inOrder && r.program[second.pattern].inOrder
		return !areSiblings && !shareOrder
	}
	return !pattern.Overlap(first.pattern, second.pattern) && !slices.ContainsFunc(f.since(first.update), separates)
}

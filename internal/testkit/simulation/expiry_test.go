package simulation

import (
	"context"
	"slices"
	"time"
)

// recordExpiry verifies that no message is skipped before its time.
func (p *process) recordExpiry(_ context.Context, group, topic, id string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	m := p.byID[id]
	if m == nil || p.publications[m.number].expires == 0 || p.now() < p.publications[m.number].expires {
		p.violate(lostMessage, "message %s of %s is skipped as expired at %v", id, topic, p.now())
		return
	}
	for _, s := range p.subscribersOf(m) {
		if s.group == group {
			p.deliveryTo(s, m).expired = true
		}
	}
}

// checkLifetime verifies that an expired message reaches no handler. The middleware of a
// batch may run again without its handler, so only a visit that reaches the handler counts.
func (w *world) checkLifetime(d *delivery) {
	const margin = 100 * time.Millisecond // for the database calls of earlier messages in its batch
	expires := w.publications[d.msg.number].expires
	for _, v := range d.visits {
		if expires > 0 && v.start > expires+margin && slices.ContainsFunc(d.entries, func(e *entry) bool { return e.call.start >= v.start && e.call.start <= v.end }) {
			w.violateFor(d, ranTerminal, "it has expired at %v, and starts at %v", expires, v.start)
		}
	}
}

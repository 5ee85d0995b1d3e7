package rollout

import (
	"slices"
	"time"

	"github.com/capbus/gocap/internal/consumer/attempt"
	"github.com/capbus/gocap/internal/consumer/orderkey"
	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/internal/metadata/groupdef"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

// A release puts the handler "charge" into the shared order "orders". While both releases run, the old receivers would
// store its rows under the subscriber "charge", and the new ones under "orders". Two rows of one key could then run at once.
//
// So the group's definition assigns each handler to one subscription. Every receiver stores the handler's rows there, and
// they run only there. A row that moves keeps its seq, so any instance can move rows, in any order.

// assignment is a handler with the subscription to which the definition assigns it.
type assignment struct {
	*groupdef.Subscription

	handler groupdef.Handler
}

func (a assignment) route() *attempt.Route { return new(definedRoute(a.Subscription, a.handler)) }

// assignmentOf returns that of a row's handler. A row of a broadcast or a reply serves all handlers of its topic, so it returns any of those.
func (g *Group) assignmentOf(rec *storage.Record) (_ assignment, found bool) {
	d := g.defined()
	if s := d.Subscription(rec.Subscriber); s != nil {
		if i := slices.IndexFunc(s.Handlers, func(h groupdef.Handler) bool { return transport.Match(h.Topic, rec.Topic) }); i >= 0 {
			return assignment{s, s.Handlers[i]}, true
		}
	}
	own := g.ro.routeOf(rec)
	for i := range d.Subscriptions {
		s := &d.Subscriptions[i]
		for _, h := range s.Handlers {
			if !transport.Match(h.Topic, rec.Topic) {
				continue
			}
			isOwn := own != nil && own.Matches(rec.Topic) && own.HandlerOf(rec.Topic).Name == h.Name
			if isOwn || s.Relays && d.Knows(rec.Subscriber) || slices.Contains(d.NamesOf(s, h), rec.Subscriber) {
				return assignment{d.AssignedTo(h), h}, true
			}
		}
	}
	return assignment{}, false
}

// followAssignments is called for new records. It gives them the subscriber and the key of their assigned subscription, unless
// they have that subscriber and no rows are moving there.
func (g *Group) followAssignments(recs []*storage.Record, keysOf func(*storage.Record) orderkey.Keys) {
	d := g.defined()
	if !d.differs && len(d.Former) == 0 && !d.HasArrivals() {
		return
	}
	for _, rec := range recs {
		if rec.Subscriber == "" {
			continue
		}
		if to, found := g.assignmentOf(rec); found && (to.Name != rec.Subscriber || d.arriving[to.Name] && !to.Relays) {
			rec.Key = keysOf(rec).For(to.route())
			rec.Subscriber = to.Name
			rec.Shared = true
		}
	}
}

func (g *Group) keysOfRow(rec *storage.Record) orderkey.Keys { return orderkey.OfRow(rec, &g.traits) }

// HasLeft reports whether a row fits a subscription of this instance, but the definition has taken its handler from there.
func (g *Group) HasLeft(rec *storage.Record) bool {
	d := g.defined()
	if !d.differs || d.Subscription(rec.Subscriber).Overlaps(rec.Topic) {
		return false
	}
	_, moved := g.assignmentOf(rec)
	_, lost := d.lostAt(rec)
	return moved || lost
}

// lostAt returns when the subscription of a row has last lost its topic.
func (d *definition) lostAt(rec *storage.Record) (at time.Time, found bool) {
	for _, f := range slices.Backward(d.Former) {
		isOfRow := f.Subscriber == rec.Subscriber || groupdef.SetAsideName(f.Subscriber) == rec.Subscriber
		if isOfRow && transport.Match(f.Topic, rec.Topic) {
			return f.Until, true
		}
	}
	return at, false
}

// AwaitsRows reports whether a subscription starts no row with a key, because earlier ones have yet to move there
// or to a sibling.
func (g *Group) AwaitsRows(subscriber string) bool { return g.defined().awaiting[subscriber] }

// IsHead reports whether a row that a poll has found is still known to be the first of its key. It is not if the
// definition has changed since, because earlier rows may have moved in front of it.
func (g *Group) IsHead(r *engine.Row) bool {
	d := g.defined()
	return !d.awaiting[r.Subscriber] && !r.QueuedAt().Before(d.since)
}

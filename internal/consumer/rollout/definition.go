package rollout

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/capbus/gocap/internal/consumer/attempt"
	"github.com/capbus/gocap/internal/consumer/orderkey"
	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/internal/message/pattern"
	"github.com/capbus/gocap/internal/metadata/groupdef"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

// definition is a group's stored definition, compared with the subscriptions of this instance.
type definition struct {
	*groupdef.Group

	// since is when this instance has first seen the revision, or the end of its arrivals.
	since time.Time
	// lacking has the handlers that this instance lacks, or has in another subscription.
	lacking []lackingHandler
	// lost has the topics that a subscription has lost recently, and may regain.
	lost []lackingHandler
	// arriving has the subscriptions whose earlier rows have yet to move.
	arriving map[string]bool
	// awaiting has this instance's subscriptions that are arriving, or whose sibling is.
	awaiting map[string]bool
	// differs is true if this instance has a topic in a subscription that lacks it here.
	differs bool
	// hasMoves is true if a handler has been in more than one subscription.
	hasMoves bool
	// staysSequential has the shared orders that are sequences here, but not in this instance.
	staysSequential []string
	// barriers has the last barrier of each kindInOrder.
	barriers sync.Map
}

// lackingHandler has what decides the rows of a handler.
type lackingHandler struct {
	route  attempt.Route
	relays bool
	until  time.Time // of a lost topic
}

// defined returns the definition as last read.
func (g *Group) defined() *definition {
	stored := g.ro.cfg.Definitions.Latest().Of(g.name)
	last := g.definition.Load()
	if last != nil && last.Group == stored {
		return last
	}
	d := g.compare(stored)
	if last != nil && last.Revision == d.Revision && last.HasArrivals() == d.HasArrivals() {
		d.since = last.since
	} else if d.HasArrivals() {
		g.ro.Wake()
	}
	g.definition.Store(d)
	return d
}

func (g *Group) compare(stored *groupdef.Group) *definition {
	d := &definition{Group: stored, since: time.Now(), arriving: map[string]bool{}, awaiting: map[string]bool{}}
	for i := range stored.Subscriptions {
		s := &stored.Subscriptions[i]
		own := g.ro.queues[queueKey{g.name, s.Name}]
		d.arriving[s.Name] = len(s.Arriving) > 0
		for _, h := range s.Handlers {
			d.hasMoves = d.hasMoves || len(stored.SubscribersOf(h.Name, time.Time{})) > 1
			if isOwn := own != nil && slices.Contains(own.Topics(), h.Topic); !isOwn && stored.AssignedTo(h) == s {
				d.lacking = append(d.lacking, lackingHandler{relays: s.Relays, route: definedRoute(s, h)})
			}
		}
	}
	for _, f := range stored.Former {
		if g.ro.cfg.Definitions.Removals().Has(stored, f) {
			continue
		}
		s := stored.Subscription(f.Subscriber)
		if s != nil && f.Name == s.Name && !s.SharesOrder() && !s.Relays && !s.BrokerRetry && !stored.IsElsewhere(s.Name, f.Handler) {
			d.lost = append(d.lost, lackingHandler{route: definedRoute(s, f.Handler), until: f.Until.Add(g.ro.cfg.UnhandledAfter)})
		}
	}
	d.lost = slices.DeleteFunc(d.lost, func(h lackingHandler) bool { return time.Now().After(h.until) })
	for _, rt := range g.routes {
		d.awaiting[rt.Name] = d.arriving[rt.Name] || slices.ContainsFunc(rt.Siblings.Of(rt.Name), func(name string) bool { return d.arriving[name] })
		s := stored.Subscription(rt.Name)
		d.differs = d.differs || s == nil || slices.ContainsFunc(rt.Topics(), func(topic string) bool { return !slices.Contains(s.Topics(), topic) })
		if s != nil && s.Order == groupdef.Sequential && rt.SharesOrder() && !rt.Sequential {
			d.staysSequential = append(d.staysSequential, rt.Name)
		}
	}
	return d
}

// definedRoute returns what decides the rows of a handler in a defined subscription.
func definedRoute(s *groupdef.Subscription, h groupdef.Handler) attempt.Route {
	return attempt.Route{
		Name: s.Name, Topic: h.Topic, Holds: s.Holds,
		Ordered: s.Order != groupdef.Unordered, DefaultOrder: s.Order == groupdef.ByPublisher, Sequential: s.Order == groupdef.Sequential,
	}
}

// RecordsForOthers returns the unowned rows of a message for the defined subscriptions that own does not cover, after
// it has given own to their assigned subscriptions. A faulty message gets only the rows that hold its key, and no failure callback for them.
//
// A subscription also gets the messages of a topic that it has lost. Otherwise a short absence of the only instance
// with that topic would make it miss them, or get them behind later ones.
func (g *Group) RecordsForOthers(message *storage.Record, own []*storage.Record, keys orderkey.Keys) []*storage.Record {
	d := g.defined()
	g.followAssignments(own, func(*storage.Record) orderkey.Keys { return keys })
	d.keepSequences(own, keys)
	if len(d.lacking)+len(d.lost) == 0 {
		return nil
	}
	base := *message
	base.Key = ""
	base.FaultHold = false
	base.FaultCallback = false
	base.Shared = true
	all := slices.Clip(own)
	add := func(h *lackingHandler) {
		covers := func(rec *storage.Record) bool { return h.relays || rec.Subscriber == h.route.Name }
		needsRow := base.Fault == "" || h.route.Holds && keys.For(&h.route) != ""
		if needsRow && h.route.Matches(base.Topic) && !slices.ContainsFunc(all, covers) {
			all = append(all, keys.Record(&h.route, &base))
		}
	}
	for i := range d.lacking {
		add(&d.lacking[i])
	}
	for i := range d.lost {
		if h := &d.lost[i]; base.Fault == "" && h.route.Matches(base.Topic) && time.Now().Before(h.until) && !d.isSplitOff(h.route.Topic, base.Topic) {
			add(h)
		}
	}
	return all[len(own):]
}

// isSplitOff reports whether a subscription takes a topic with a part of a lost pattern. It may be the successor of
// that pattern's handler, which would run the message a second time after a rollback.
func (d *definition) isSplitOff(lost, topic string) bool {
	return slices.ContainsFunc(d.Topics(), func(part string) bool {
		return part != lost && transport.Match(part, topic) && pattern.Covers(lost, part)
	})
}

// OthersTake reports whether a handler that this instance lacks takes a topic.
func (g *Group) OthersTake(topic string) bool {
	lacking := g.defined().lacking
	for i := range lacking {
		if lacking[i].route.Matches(topic) {
			return true
		}
	}
	return false
}

// HasPeers reports whether the group has a handler that this instance lacks.
func (g *Group) HasPeers() bool { return len(g.defined().lacking) > 0 }

// PeerOrders reports whether such a handler has the default order, and whether one has asked for an order.
func (g *Group) PeerOrders() (byDefault, chosen bool) {
	lacking := g.defined().lacking
	for i := range lacking {
		rt := &lacking[i].route
		byDefault = byDefault || rt.DefaultOrder
		chosen = chosen || rt.Ordered && !rt.DefaultOrder
	}
	return byDefault, chosen
}

// SetAbsent says which subscriptions of the definitions have no instance.
func (ro *Rollout) SetAbsent(subscriptions []storage.SubscriptionName) {
	ro.absent.Store(&subscriptions)
}

// Absent returns the subscriptions of the last SetAbsent, which must not be changed.
func (ro *Rollout) Absent() []storage.SubscriptionName {
	if a := ro.absent.Load(); a != nil {
		return *a
	}
	return nil
}

// SetServedElsewhere says which groups other instances have a subscription in.
func (ro *Rollout) SetServedElsewhere(groups map[string]bool) { ro.servedElsewhere.Store(&groups) }

// ServedElsewhere reports whether another instance has a subscription of the group.
func (g *Group) ServedElsewhere() bool {
	groups := g.ro.servedElsewhere.Load()
	return groups != nil && (*groups)[g.name]
}

// readDefinitions makes the definitions current.
func (ro *Rollout) readDefinitions(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, engine.StatementTimeout)
	defer cancel()
	_, err := ro.cfg.Definitions.Current(ctx)
	return err
}

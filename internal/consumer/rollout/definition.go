package rollout

import (
	"context"
	"slices"
	"time"

	"github.com/capbus/gocap/internal/consumer/attempt"
	"github.com/capbus/gocap/internal/consumer/orderkey"
	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/internal/metadata/groupdef"
	"github.com/capbus/gocap/storage"
)

// definition is a group's stored definition, compared with the subscriptions of this instance.
type definition struct {
	*groupdef.Group

	// lacking has the handlers that this instance lacks. Those in shared orders come late, and arriving ones last.
	lacking []lackingHandler
	// hasMoves is true if a handler is or was in more than one subscription.
	hasMoves bool
	// gathers is true if the rows of a handler have begun to move.
	gathers bool
}

// lackingHandler has what decides the rows of a handler.
type lackingHandler struct {
	name   string
	route  attempt.Route
	relays bool
}

// defined returns the definition as last read.
func (g *Group) defined() *definition {
	stored := g.ro.cfg.Definitions.Latest().Of(g.name)
	d := g.definition.Load()
	if d == nil || d.Group != stored {
		d = g.compare(stored)
		g.definition.Store(d)
	}
	return d
}

func (g *Group) compare(stored *groupdef.Group) *definition {
	d := &definition{Group: stored}
	var inOrders, arriving []lackingHandler
	for _, s := range stored.Subscriptions {
		own := g.ro.queues[queueKey{g.name, s.Name}]
		d.gathers = d.gathers || len(s.Gathering) > 0
		for _, h := range s.Handlers {
			d.hasMoves = d.hasMoves || len(stored.SubscribersOf(h.Name, time.Time{})) > 1
			if own != nil && slices.Contains(own.Topics(), h.Topic) {
				continue
			}
			lacking := lackingHandler{name: h.Name, relays: s.Relays, route: definedRoute(&s, h)}
			switch {
			case s.Awaits(h.Name):
				arriving = append(arriving, lacking)
			case s.SharesOrder():
				inOrders = append(inOrders, lacking)
			default:
				d.lacking = append(d.lacking, lacking)
			}
		}
	}
	d.lacking = slices.Concat(d.lacking, inOrders, arriving)
	return d
}

// definedRoute returns what decides the rows of a handler in a defined subscription.
func definedRoute(s *groupdef.Subscription, h groupdef.Handler) attempt.Route {
	return attempt.Route{
		Name: s.Name, Topic: h.Topic, Holds: s.Holds,
		Ordered: s.Order != groupdef.Unordered, DefaultOrder: s.Order == groupdef.ByPublisher, Sequential: s.Order == groupdef.Sequential,
	}
}

// RecordsForOthers returns the unowned rows of a message for the defined subscriptions that own does not cover.
// A handler that is in two subscriptions during a rollout gets one row. A faulty message gets only the rows that
// hold its key, and no failure callback for them.
func (g *Group) RecordsForOthers(message *storage.Record, own []*storage.Record, keys orderkey.Keys) []*storage.Record {
	d := g.defined()
	if len(d.lacking) == 0 {
		return nil
	}
	base := *message
	base.Key = ""
	base.FaultHold = false
	base.FaultCallback = false
	base.Shared = true
	all := slices.Clip(own)
	for i := range d.lacking {
		h := &d.lacking[i]
		covers := func(rec *storage.Record) bool {
			return h.relays || rec.Subscriber == h.route.Name || d.hasMoves && g.handlerOf(rec) == h.name
		}
		needsRow := base.Fault == "" || h.route.Holds && keys.For(&h.route) != ""
		if needsRow && h.route.Matches(base.Topic) && !slices.ContainsFunc(all, covers) {
			all = append(all, keys.Record(&h.route, &base))
		}
	}
	return all[len(own):]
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

// handlerOf returns the name of a row's handler.
func (g *Group) handlerOf(rec *storage.Record) string {
	if rt := g.ro.routeOf(rec); rt != nil && rt.Matches(rec.Topic) {
		return rt.HandlerOf(rec.Topic).Name
	}
	lacking := g.defined().lacking
	for i := range lacking {
		if h := &lacking[i]; h.route.Name == rec.Subscriber && h.route.Matches(rec.Topic) {
			return h.name
		}
	}
	return rec.Subscriber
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

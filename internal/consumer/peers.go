package consumer

import (
	"context"
	"slices"

	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

// PeerSubscription is a subscription with an inbox that another instance has.
type PeerSubscription struct {
	Group, Name, Topic  string
	Ordered, Sequential bool
	Stopped             bool // its instance is only remembered
}

// Peer is the subscriptions of another instance that receives from the same queues.
type Peer []PeerSubscription

// SetPeers sets the instances for whose subscriptions this one stores rows too. Where their
// subscriptions exclude each other, the earlier one counts.
func (c *Consumer) SetPeers(peers []Peer) {
	for _, g := range c.groups {
		var different []Peer
		for _, p := range peers {
			p = slices.DeleteFunc(slices.Clone(p), func(s PeerSubscription) bool { return s.Group != g.name })
			if slices.ContainsFunc(p, c.lacks) && !slices.ContainsFunc(different, func(q Peer) bool { return slices.Equal(p, q) }) {
				different = append(different, p)
			}
		}
		g.peers.Store(&different)
	}
}

// peerSubscriptions returns those of all instances that have one which this instance lacks.
func (g *group) peerSubscriptions() []PeerSubscription {
	if peers := g.peers.Load(); peers != nil {
		return slices.Concat(*peers...)
	}
	return nil
}

func (c *Consumer) lacks(s PeerSubscription) bool {
	rt := c.queues[queueKey{s.Group, s.Name}]
	return rt == nil || !slices.Contains(rt.Topics(), s.Topic)
}

// peerRecords returns the unowned rows that other instances would have stored for a message in
// addition to own. An instance that would not store all of own is left out: its subscription may be
// one of those under another name, and the handler would run twice. See isAddedToOrder for the exception.
func (g *group) peerRecords(message *storage.Record, own []*storage.Record, keys orderKeys) []*storage.Record {
	peers := g.peers.Load()
	if peers == nil || len(*peers) == 0 || message.Fault != "" {
		return nil
	}
	base, all := *message, slices.Clip(own)
	base.Key, base.FaultHold, base.Shared = "", false, true
	for _, p := range *peers {
		complete := p.storesAll(all) && (len(all) > 0 || g.extendsOrder(p, base.Topic))
		for _, s := range p {
			if transport.Match(s.Topic, base.Topic) && !slices.ContainsFunc(all, s.stores) && (complete || g.isAddedToOrder(p, s, all)) {
				all = append(all, markForPeer(recordFor(&Route{Name: s.Name, Ordered: s.Ordered, Sequential: s.Sequential}, &base, keys)))
			}
		}
	}
	return all[len(own):]
}

// extendsOrder reports whether a peer has a handler for a topic in an order that this instance has too. Such a
// message must take its place in the order now, whereas another one can wait as an unmatched row.
func (g *group) extendsOrder(p Peer, topic string) bool {
	return slices.ContainsFunc(p, func(s PeerSubscription) bool {
		rt := g.c.queues[queueKey{s.Group, s.Name}]
		return rt != nil && rt.SharesOrder() && transport.Match(s.Topic, topic)
	})
}

// isAddedToOrder reports whether a peer's subscription is a handler in an order that this instance has too,
// and cannot be the handler of one of recs under another name.
func (g *group) isAddedToOrder(p Peer, s PeerSubscription, recs []*storage.Record) bool {
	order := g.c.queues[queueKey{s.Group, s.Name}]
	return order != nil && order.SharesOrder() && !slices.ContainsFunc(recs, func(rec *storage.Record) bool {
		if p.storesAll([]*storage.Record{rec}) {
			return false
		}
		pattern := g.patternOf(rec)
		renamed := pattern != s.Topic && slices.ContainsFunc(p, func(other PeerSubscription) bool {
			return other.Topic == pattern && g.c.lacks(other)
		})
		return !renamed && order.couldInclude(pattern)
	})
}

// patternOf returns the pattern of a new row's handler, which may be a peer's.
func (g *group) patternOf(rec *storage.Record) string {
	if rt := g.c.routeOf(rec); rt != nil && rt.Matches(rec.Topic) {
		return rt.HandlerOf(rec.Topic).Topic
	}
	for _, s := range g.peerSubscriptions() {
		if s.stores(rec) {
			return s.Topic
		}
	}
	return rec.Topic // the peer has just been forgotten
}

func (p Peer) storesAll(recs []*storage.Record) bool {
	for _, rec := range recs {
		if !slices.ContainsFunc(p, func(s PeerSubscription) bool { return s.stores(rec) }) {
			return false
		}
	}
	return true
}

func (s PeerSubscription) stores(rec *storage.Record) bool {
	return s.Name == rec.Subscriber && transport.Match(s.Topic, rec.Topic)
}

// storeForPeers stores the peerRecords of an unmatched row that is about to be replaced by own.
func (g *group) storeForPeers(ctx context.Context, lease *engine.Lease, unmatched *storage.Record, own []*storage.Record) error {
	recs := g.peerRecords(own[0], own, g.keysOfRow(unmatched))
	if len(recs) == 0 || unmatched.Version != g.c.cfg.Version {
		return nil
	}
	_, err := g.acceptOnce(ctx, lease, recs)
	return err
}

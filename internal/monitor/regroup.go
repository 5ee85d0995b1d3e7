package monitor

import (
	"context"
	"fmt"
	"slices"

	"github.com/capbus/gocap/internal/consumer"
	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/operator"
)

// checkGroups finds subscriptions that a running instance of this service has in another group. It
// refuses a new group for a handler that promises one effect. Otherwise it only warns, so that it
// does not prevent a return to the former group.
func (m *Monitor) checkGroups(ctx context.Context, self operator.Instance, routes []consumer.Route, peers []operator.Instance) error {
	for _, rt := range routes {
		for _, peer := range peers {
			former := formerGroup(self, peer, rt)
			if former == "" {
				continue
			}
			err := fmt.Errorf("subscription %s is in group %s, but a running instance has it in group %s, so both would handle each message; "+
				"keep the group and use subscribe.OwnWorkers, or give it another subscribe.Name if it is a different handler", rt.Name, rt.Group, former)
			if rt.BeginsTx && m.isNewGroup(ctx, rt, peers) {
				return err
			}
			m.Advice.Warn(err.Error())
		}
	}
	return nil
}

// isNewGroup reports whether no instance serves a subscription's group, and none is known to have had its topic there.
func (m *Monitor) isNewGroup(ctx context.Context, rt consumer.Route, peers []operator.Instance) bool {
	if slices.ContainsFunc(peers, func(in operator.Instance) bool { return in.Serves(rt.Group) }) {
		return false
	}
	known, _ := metadata.Open[metadata.KnownGroup](m.Options.Storage, metadata.KnownGroups).All(ctx) // after an error, refusing is safe
	return !slices.ContainsFunc(known, func(g metadata.KnownGroup) bool {
		return g.Name == rt.Group && g.Version == m.Options.Version && slices.Contains(g.Topics, rt.Topics()[0])
	})
}

// formerGroup returns the group in which peer has a subscription instead, or "". Instances that have
// neither group in common may be different services.
func formerGroup(self, peer operator.Instance, rt consumer.Route) string {
	has := func(in operator.Instance, group string) bool {
		return slices.ContainsFunc(in.Subscriptions, func(s operator.Subscription) bool { return s.Group == group && s.Name == rt.Name })
	}
	if has(peer, rt.Group) {
		return ""
	}
	for _, s := range peer.Subscriptions {
		if s.Name == rt.Name && slices.Contains(rt.Topics(), s.Topic) && !has(self, s.Group) && (self.Serves(s.Group) || peer.Serves(rt.Group)) {
			return s.Group
		}
	}
	return ""
}

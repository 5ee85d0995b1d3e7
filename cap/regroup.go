package cap

import (
	"fmt"
	"slices"

	"github.com/capbus/gocap/internal/consumer"
	"github.com/capbus/gocap/operator"
)

// checkGroups finds subscriptions that a running instance of this service has in another group. It
// refuses a new group for a handler that promises one effect. Otherwise it only warns, so that it
// does not prevent a return to the former group.
func (b *Bus) checkGroups(self operator.Instance, routes []consumer.Route, peers []operator.Instance) error {
	for _, rt := range routes {
		for _, peer := range peers {
			former := formerGroup(self, peer, rt)
			if former == "" {
				continue
			}
			err := fmt.Errorf("subscription %s is in group %s, but a running instance has it in group %s, so both would handle each message; "+
				"keep the group and use subscribe.OwnWorkers, or give it another subscribe.Name if it is a different handler", rt.Name, rt.Group, former)
			if rt.BeginsTx && !peer.Serves(rt.Group) {
				return err
			}
			b.advice.Warn(err.Error())
		}
	}
	return nil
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
		if s.Name == rt.Name && s.Topic == rt.Topic && !has(self, s.Group) && (self.Serves(s.Group) || peer.Serves(rt.Group)) {
			return s.Group
		}
	}
	return ""
}

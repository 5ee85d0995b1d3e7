package consumer

import "fmt"

// needsNoOrder reports whether a subscription is known to work in any order. Sagas order their own steps, and
// broadcasts and replies cannot be ordered.
func (rt *route) needsNoOrder() bool {
	return rt.Unordered || len(rt.Extensions) > 0 || rt.Announce != nil
}

// noteKey is called with the key of each delivery for the subscription.
func (rt *route) noteKey(key string) {
	if key != "" && !rt.Ordered && !rt.needsNoOrder() {
		rt.ignoresKeys.Store(true)
	}
}

// UnorderedKeys describes the subscriptions that have received messages with keys, and have neither an
// order nor subscribe.Unordered. That may be intended, so these are settings and not warnings.
func UnorderedKeys(c *Consumer) (settings []string) {
	for _, g := range c.groups {
		for _, rt := range g.routes {
			if !rt.ignoresKeys.Load() {
				continue
			}
			remedy := "add subscribe.Ordered"
			if rt.Retry != nil {
				remedy = "replace subscribe.BrokerRetry with subscribe.Ordered"
			}
			settings = append(settings, fmt.Sprintf("subscription %s of group %s gets messages with keys, and handles them in any order; "+
				"%s if their order matters, and otherwise add subscribe.Unordered", rt.Name, rt.Group, remedy))
		}
	}
	return settings
}

package subscribe

import (
	"github.com/capbus/gocap/internal/consumer"
	"github.com/capbus/gocap/internal/message/sibling"
)

// linkSiblings extends the default order to the other subscriptions of a group. It does so only if messages of
// different topics arrive in the order of publishing. Otherwise a handler could wait for one that needs its effect.
func (c *routeBuilder) linkSiblings(routes []consumer.Route) {
	traits := c.Transport.Traits()
	if traits.OrderPerTopic || traits.QueuePerTopic || !traits.SingleActive && !traits.Partitioned {
		return
	}
	topics := map[string]map[string]string{}
	for i := range routes {
		rt := &routes[i]
		if topics[rt.Group] == nil {
			topics[rt.Group] = map[string]string{}
		}
		if rt.DefaultOrder {
			topics[rt.Group][rt.Name] = rt.Topic
		}
	}
	sets := make(map[string]*sibling.Set, len(topics))
	for group, byName := range topics {
		sets[group] = sibling.NewSet(byName)
	}
	for i := range routes {
		if rt := &routes[i]; len(sets[rt.Group].Of(rt.Name)) > 0 {
			rt.Siblings = sets[rt.Group]
		}
	}
}

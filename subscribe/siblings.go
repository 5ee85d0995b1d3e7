package subscribe

import (
	"cmp"
	"fmt"

	"github.com/capbus/gocap/internal/consumer"
	"github.com/capbus/gocap/internal/message/pattern"
	"github.com/capbus/gocap/internal/message/sibling"
	"github.com/capbus/gocap/transport"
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

// orderAcrossTopics describes the first order that the subscriptions expect across topics, or returns "" if there is none.
// It leaves out those that Start refuses for lack of a group or of wildcards.
func orderAcrossTopics(subs []Subscription, defaultGroup string, wildcards bool) string {
	groups := map[string][]Subscription{}
	var firstPattern string
	for _, s := range subs {
		s.group = cmp.Or(s.group, defaultGroup)
		isPattern := transport.IsPattern(s.topic)
		if !s.ordersByDefault() || s.group == "" || isPattern && !wildcards {
			continue
		}
		for _, earlier := range groups[s.group] {
			if !pattern.Overlap(earlier.topic, s.topic) {
				return fmt.Sprintf("a message for subscription %s could be handled before an earlier one with its key for subscription %s", s, earlier)
			}
		}
		groups[s.group] = append(groups[s.group], s)
		if isPattern && firstPattern == "" {
			firstPattern = fmt.Sprintf("subscription %s could handle a message before an earlier one with its key and another topic", s)
		}
	}
	return firstPattern
}

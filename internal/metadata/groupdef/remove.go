package groupdef

import (
	"slices"

	"github.com/capbus/gocap/internal/message/pattern"
)

// Remove takes away the subscription with a name, and the handler of that name in a shared order. If the group then
// has no subscription, Unneeded gets all topics that it has had, because earlier removals have left theirs bound.
func (g *Group) Remove(name string) {
	for i := range g.Subscriptions {
		s := &g.Subscriptions[i]
		for _, h := range slices.Clone(s.Handlers) {
			if s.Name == name || h.Name == name {
				g.takeAway(s, h)
			}
		}
	}
	g.dropEmpty()
	if len(g.Subscriptions) == 0 {
		g.Unneeded = g.AllTopics()
	}
}

// Defines reports whether a subscription or a handler has a name now.
func (g *Group) Defines(name string) bool {
	return slices.ContainsFunc(g.Subscriptions, func(s Subscription) bool { return s.Name == name || s.hasHandler(name) })
}

// AllTopics returns the patterns that the group has or had, sorted.
func (g *Group) AllTopics() []string {
	topics := g.Topics()
	for _, f := range g.Former {
		topics = append(topics, f.Topic)
	}
	slices.Sort(topics)
	return slices.Compact(topics)
}

// Continues reports whether a former handler still gets all messages of a topic or pattern, in its own
// subscription or in one to which it has moved.
func (g *Group) Continues(f Former, topic string) bool {
	for _, s := range g.Subscriptions {
		for _, h := range s.Handlers {
			if (s.Name == f.Subscriber || h.Name == f.Name) && pattern.Covers(h.Topic, topic) {
				return true
			}
		}
	}
	return false
}

// HasHad reports whether a row with a subscriber and a topic was stored for the former handler.
func (f Former) HasHad(subscriber, topic string) bool {
	return (subscriber == f.Subscriber || subscriber == SetAsideName(f.Subscriber)) && pattern.Overlap(f.Topic, topic)
}

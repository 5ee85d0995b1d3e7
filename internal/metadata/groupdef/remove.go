package groupdef

import "slices"

// Remove takes away a subscription, and adds to Unneeded the topics that it has had and no other one has.
// It does that also for one that Narrow has taken away.
func (g *Group) Remove(name string) {
	if s := g.Subscription(name); s != nil {
		for _, h := range s.Handlers {
			g.remember(name, h)
		}
	}
	g.Subscriptions = slices.DeleteFunc(g.Subscriptions, func(s Subscription) bool { return s.Name == name })
	for _, f := range g.Former {
		if f.Subscriber == name && !g.HasTopic(f.Topic) && !slices.Contains(g.Unneeded, f.Topic) {
			g.Unneeded = append(g.Unneeded, f.Topic)
		}
	}
}

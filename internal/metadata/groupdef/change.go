package groupdef

import (
	"slices"
	"time"
)

// Add gives the group a subscription, or adds those of its topics that the group's subscription of that name lacks.
// It leaves out the handlers that another subscription has.
func (g *Group) Add(declared Subscription) {
	isElsewhere := func(h Handler) bool { return g.IsElsewhere(declared.Name, h) }
	handlers := slices.DeleteFunc(slices.Clone(declared.Handlers), isElsewhere)
	s := g.Subscription(declared.Name)
	isNew := s == nil
	if isNew && len(handlers) == 0 {
		return
	}
	if isNew {
		declared.MixedKeys = declared.MixedKeys || g.Knows(declared.Name) // rows from before its removal may be left
		declared.Handlers = nil
		declared.Arriving = slices.Clone(declared.Arriving)
		declared.Gathering = nil // only the version in which the copying has begun can finish it
		g.Subscriptions = append(g.Subscriptions, declared)
		s = g.Subscription(declared.Name)
	}
	for _, h := range handlers {
		if s.indexOfTopic(h.Topic) >= 0 {
			continue
		}
		s.Handlers = append(s.Handlers, h)
		s.MixedKeys = s.MixedKeys || !isNew && s.Order == ByPublisher // the scope of a pattern's keys can include the topic
		g.Revision++
		hasLeftRows := func(f Former) bool { return f.Is(h) && (f.Subscriber != s.Name || !isNew) }
		if slices.ContainsFunc(g.Former, hasLeftRows) {
			g.Await(s.Name, h.Name)
		}
	}
	if s.Order != declared.Order && !s.MixedKeys {
		s.MixedKeys = true
		g.Revision++
	}
}

// Adopt adds a subscription to the group, and gives it the declared settings and names of handlers. A Start calls it, so
// that the newest program decides those.
func (g *Group) Adopt(declared Subscription) {
	g.Add(declared)
	s := g.Subscription(declared.Name)
	if s == nil {
		return
	}
	g.setOrder(s, declared.Order)
	s.BrokerRetry = declared.BrokerRetry
	s.Holds = declared.Holds
	s.Relays = declared.Relays
	s.Service = declared.Service
	s.Unrelated = slices.Compact(slices.Sorted(slices.Values(slices.Concat(s.Unrelated, declared.Unrelated))))
	for _, h := range declared.Handlers {
		if i := s.indexOfTopic(h.Topic); i >= 0 && s.Handlers[i] != h && !g.IsElsewhere(s.Name, h) {
			g.remember(s.Name, s.Handlers[i])
			s.Handlers[i] = h
		}
	}
	g.Unneeded = slices.DeleteFunc(g.Unneeded, func(topic string) bool { return s.indexOfTopic(topic) >= 0 })
}

// setOrder does nothing during an arrival, because the rows that have moved and those that follow need the same keys.
func (g *Group) setOrder(s *Subscription, order Order) {
	if s.Order != order && len(s.Arriving) == 0 {
		s.Order = order
		s.MixedKeys = true
		g.Revision++
	}
}

// Narrow takes away the topics that no running instance has, if isGone agrees. running has the group's subscriptions
// in all instances. A subscription without an instance keeps its topics, and a handler that runs in another
// subscription is left to Claim. One that relays gives way to a running subscription for its topic, because a
// message has only one row for both.
func (g *Group) Narrow(running []Subscription, isGone func(s *Subscription, h Handler) bool) {
	for i := range g.Subscriptions {
		s := &g.Subscriptions[i]
		variants := slices.DeleteFunc(slices.Clone(running), func(r Subscription) bool { return r.Name != s.Name })
		for _, h := range slices.Clone(s.Handlers) {
			runs := slices.ContainsFunc(variants, func(r Subscription) bool { return r.indexOfTopic(h.Topic) >= 0 })
			runsElsewhere := slices.ContainsFunc(running, func(r Subscription) bool { return r.Name != s.Name && r.has(h) })
			isReplaced := s.Relays && slices.ContainsFunc(running, func(r Subscription) bool { return r.Overlaps(h.Topic) })
			followsInstances := len(variants) > 0 || isReplaced
			if !runs && !runsElsewhere && followsInstances && isGone(s, h) {
				g.takeAway(s, h)
			}
		}
		g.followOrder(s, variants)
	}
	g.dropEmpty()
}

// followOrder gives a subscription an order that one of its instances has. A sequence stays while any has it, because
// it also keeps the order of each key.
func (g *Group) followOrder(s *Subscription, variants []Subscription) {
	anyHas := func(order Order) bool {
		return slices.ContainsFunc(variants, func(r Subscription) bool { return r.Order == order })
	}
	switch {
	case anyHas(Sequential):
		g.setOrder(s, Sequential)
	case len(variants) > 0 && !anyHas(s.Order):
		g.setOrder(s, variants[0].Order)
	}
}

func (g *Group) takeAway(s *Subscription, h Handler) {
	s.Handlers = slices.DeleteFunc(s.Handlers, func(other Handler) bool { return other == h })
	g.remember(s.Name, h)
}

func (g *Group) dropEmpty() {
	g.Subscriptions = slices.DeleteFunc(g.Subscriptions, func(s Subscription) bool { return len(s.Handlers) == 0 })
}

// remember records that a handler leaves a subscription now.
func (g *Group) remember(subscriber string, h Handler) {
	g.Former = slices.DeleteFunc(g.Former, func(f Former) bool { return f.Subscriber == subscriber && f.Handler == h })
	g.Former = append(g.Former, Former{Handler: h, Subscriber: subscriber, Until: time.Now().UTC()})
}

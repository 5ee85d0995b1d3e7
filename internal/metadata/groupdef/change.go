package groupdef

import (
	"slices"
	"time"
)

// Add gives the group a subscription, or adds those of its topics that the group's subscription of that name lacks.
func (g *Group) Add(declared Subscription) {
	s := g.Subscription(declared.Name)
	if s == nil {
		declared.Handlers = slices.Clone(declared.Handlers)
		declared.MixedKeys = declared.MixedKeys || g.Knows(declared.Name) // rows from before its removal may be left
		declared.Arriving = g.arrivals(declared, declared.Handlers...)
		declared.Gathering = nil // nobody would end a move that was inherited from another version
		g.Subscriptions = append(g.Subscriptions, declared)
		g.Revision++
		return
	}
	for _, h := range declared.Handlers {
		if s.indexOfTopic(h.Topic) < 0 {
			s.Arriving = append(s.Arriving, g.arrivals(declared, h)...)
			s.Handlers = append(s.Handlers, h)
			s.MixedKeys = s.MixedKeys || s.Order == ByPublisher // the scope of a pattern's keys can include the topic
			g.Revision++
		}
	}
	if s.Order != declared.Order && !s.MixedKeys {
		s.MixedKeys = true
		g.Revision++
	}
}

// arrivals returns the names of those new handlers of an ordered subscription that another one has or had.
func (g *Group) arrivals(to Subscription, added ...Handler) (names []string) {
	isOther := func(name string) bool { return name != to.Name }
	for _, h := range added {
		if to.Order != Unordered && slices.ContainsFunc(g.SubscribersOf(h.Name, time.Time{}), isOther) {
			names = append(names, h.Name)
		}
	}
	return names
}

// BeginMove returns the subscription to which a row of a handler must move from a subscriber, or nil if it must stay.
// That is the proposed one, unless the handler's rows have begun to move elsewhere.
func (g *Group) BeginMove(h Handler, from, proposed string) *Subscription {
	if s := g.Gatherer(h.Name); s != nil {
		if s.Name == from {
			return nil
		}
		return s
	}
	s := g.Subscription(proposed)
	arrives := s.Awaits(h.Name)
	if g.Subscription(from).Overlaps(h.Topic) || arrives && g.Incumbent(proposed, h.Name) != "" {
		return nil
	}
	if arrives {
		s.Gathering = append(s.Gathering, h.Name)
	}
	return s
}

// EndArrival records that some handlers of a subscription have no rows elsewhere that must go first.
func (g *Group) EndArrival(subscriber string, handlers ...string) {
	if s := g.Subscription(subscriber); s != nil {
		hasArrived := func(name string) bool { return slices.Contains(handlers, name) }
		s.Arriving = slices.DeleteFunc(s.Arriving, hasArrived)
		s.Gathering = slices.DeleteFunc(s.Gathering, hasArrived)
	}
}

// Adopt is Add, after which the subscription also has the declared settings and names of handlers.
func (g *Group) Adopt(declared Subscription) {
	g.Add(declared)
	s := g.Subscription(declared.Name)
	if s.Order != declared.Order {
		g.Revision++
	}
	if declared.Order == Unordered {
		s.Arriving = nil
		s.Gathering = nil
	}
	s.Order = declared.Order
	s.BrokerRetry = declared.BrokerRetry
	s.Holds = declared.Holds
	s.Relays = declared.Relays
	s.Service = declared.Service
	s.Unrelated = slices.Compact(slices.Sorted(slices.Values(slices.Concat(s.Unrelated, declared.Unrelated))))
	for _, h := range declared.Handlers {
		if stored := &s.Handlers[s.indexOfTopic(h.Topic)]; *stored != h {
			g.remember(s.Name, *stored)
			*stored = h
		}
	}
	g.Unneeded = slices.DeleteFunc(g.Unneeded, func(topic string) bool { return s.indexOfTopic(topic) >= 0 })
}

// Narrow takes away the topics that no running instance has. running has the group's subscriptions in all of them.
// A subscription without an instance keeps its topics, except for handlers that now run in another subscription.
// Those go as soon as it no longer gathers their rows, and any other topic only if isGone agrees. One that relays
// also gives way to a running subscription for its topic, because a message has only one row for both.
func (g *Group) Narrow(running []Subscription, isGone func(s *Subscription, h Handler) bool) {
	for i := range g.Subscriptions {
		s := &g.Subscriptions[i]
		variants := slices.DeleteFunc(slices.Clone(running), func(r Subscription) bool { return r.Name != s.Name })
		// An unordered subscription takes a handler without waiting, and would not finish its move.
		s.Gathering = slices.DeleteFunc(s.Gathering, func(handler string) bool { return g.Incumbent(s.Name, handler) != "" })
		for _, h := range slices.Clone(s.Handlers) {
			runs := slices.ContainsFunc(variants, func(r Subscription) bool { return r.indexOfTopic(h.Topic) >= 0 })
			hasMoved := slices.ContainsFunc(running, func(r Subscription) bool { return r.Name != s.Name && r.hasHandler(h.Name) })
			isReplaced := s.Relays && slices.ContainsFunc(running, func(r Subscription) bool { return r.Overlaps(h.Topic) })
			followsInstances := len(variants) > 0 || isReplaced
			mustGather := hasMoved && slices.Contains(s.Gathering, h.Name)
			if !runs && !mustGather && (hasMoved || followsInstances && isGone(s, h)) {
				s.Handlers = slices.DeleteFunc(s.Handlers, func(other Handler) bool { return other == h })
				g.remember(s.Name, h)
				g.EndArrival(s.Name, h.Name)
				if hasMoved { // another role may still be storing its rows here
					g.Revision++
				}
			}
		}
		hasOrder := func(r Subscription) bool { return r.Order == s.Order }
		if len(variants) > 0 && !slices.ContainsFunc(variants, hasOrder) {
			s.Order = variants[0].Order
			s.MixedKeys = true
			g.Revision++
		}
	}
	g.Subscriptions = slices.DeleteFunc(g.Subscriptions, func(s Subscription) bool { return len(s.Handlers) == 0 })
}

// remember records that a handler leaves a subscription now.
func (g *Group) remember(subscriber string, h Handler) {
	g.Former = slices.DeleteFunc(g.Former, func(f Former) bool { return f.Subscriber == subscriber && f.Handler == h })
	g.Former = append(g.Former, Former{Handler: h, Subscriber: subscriber, Until: time.Now().UTC()})
}

package groupdef

import (
	"slices"
	"strings"

	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/internal/message/pattern"
)

// setAsidePrefix is a stored format.
const setAsidePrefix = "gocap-removed-topic:"

// SetAsideName returns the subscriber of the rows whose topic a subscription has lost. They wait for the topic to
// return, and would block their keys under the subscription's own name.
func SetAsideName(subscriber string) string {
	if name := setAsidePrefix + subscriber; ids.Short(name) == name {
		return name
	}
	return setAsidePrefix + ids.Short(setAsidePrefix+subscriber)
}

// IsSetAside reports whether a subscriber is a result of SetAsideName.
func IsSetAside(subscriber string) bool { return strings.HasPrefix(subscriber, setAsidePrefix) }

// Is reports whether two releases have the same handler, and a topic in common for it.
func (h Handler) Is(other Handler) bool {
	return h.Name == other.Name && pattern.Overlap(h.Topic, other.Topic)
}

func (s *Subscription) has(h Handler) bool { return slices.ContainsFunc(s.Handlers, h.Is) }

// AssignedTo returns the subscription that has a handler, or nil. In data of format 13, there can be several. It is then
// the one with the handler's oldest rows.
func (g *Group) AssignedTo(h Handler) (assigned *Subscription) {
	for i := range g.Subscriptions {
		s := &g.Subscriptions[i]
		if s.has(h) && (assigned == nil || slices.Contains(s.Gathering, h.Name) || assigned.onlyAwaits(h) && !s.onlyAwaits(h)) {
			assigned = s
		}
	}
	return assigned
}

func (s *Subscription) onlyAwaits(h Handler) bool {
	return slices.Contains(s.Arriving, h.Name) && !slices.Contains(s.Gathering, h.Name)
}

// KeepOneAssignment takes each handler away from all subscriptions but the one that AssignedTo returns.
func (g *Group) KeepOneAssignment() {
	for i := range g.Subscriptions {
		s := &g.Subscriptions[i]
		for _, h := range slices.Clone(s.Handlers) {
			if assigned := g.AssignedTo(h); assigned != s {
				g.takeAway(s, h)
				g.Await(assigned.Name, h.Name)
			}
		}
	}
	g.dropEmpty()
}

// Claim adds a subscription to the group. It first takes its handlers from the other subscriptions in which no running
// instance has them.
func (g *Group) Claim(declared Subscription, running []Subscription) {
	for i := range g.Subscriptions {
		s := &g.Subscriptions[i]
		for _, h := range slices.Clone(s.Handlers) {
			runsHere := slices.ContainsFunc(running, func(r Subscription) bool { return r.Name == s.Name && r.has(h) })
			if s.Name != declared.Name && declared.has(h) && !runsHere && !slices.Contains(s.Gathering, h.Name) {
				g.takeAway(s, h)
			}
		}
	}
	g.dropEmpty()
	g.Add(declared)
}

// IsElsewhere reports whether a handler is in another subscription than the named one.
func (g *Group) IsElsewhere(subscriber string, h Handler) bool {
	return slices.ContainsFunc(g.Subscriptions, func(s Subscription) bool { return s.Name != subscriber && s.has(h) })
}

// Await marks a handler as arriving in a subscription.
func (g *Group) Await(subscriber, handler string) {
	s := g.Subscription(subscriber)
	if !slices.Contains(s.Arriving, handler) {
		s.Arriving = append(s.Arriving, handler)
	}
	g.Revision++
}

// HasArrivals reports whether the rows of any handler have yet to move.
func (g *Group) HasArrivals() bool {
	return slices.ContainsFunc(g.Subscriptions, func(s Subscription) bool { return len(s.Arriving) > 0 })
}

// NamesOf returns the subscribers under which the inbox can have rows of a subscription's handler. That includes the
// handler's own name, which rows have that are older than the definition.
func (g *Group) NamesOf(s *Subscription, h Handler) (names []string) {
	subscribers := []string{s.Name, h.Name}
	for _, f := range g.Former {
		if f.Is(h) {
			subscribers = append(subscribers, f.Subscriber)
		}
	}
	for _, name := range subscribers {
		names = append(names, name, SetAsideName(name))
	}
	return names
}

package groupdef

import (
	"fmt"
	"slices"

	"github.com/capbus/gocap/internal/message/pattern"
	"github.com/capbus/gocap/internal/util/shell"
)

// Program is the subscriptions of one instance, by group.
type Program map[string][]Subscription

// Subscription returns one of the program's subscriptions, or nil.
func (p Program) Subscription(group, name string) *Subscription {
	return (&Group{Subscriptions: p[group]}).Subscription(name)
}

// CheckNames refuses a program that seems to have renamed, merged or split a subscription of the group. It does if it lacks
// a stored one or some of its topics, and brings a new one or a new topic for those messages. Both would get each of them.
func (g *Group) CheckNames(p Program) error {
	own := &Group{Subscriptions: p[g.Name]}
	for _, s := range own.Subscriptions {
		for _, stored := range g.Subscriptions {
			hasNoRowsOfItsOwn := s.Relays || stored.Relays
			if hasNoRowsOfItsOwn || stored.Name == s.Name {
				continue
			}
			if err := g.checkPair(own, s, stored); err != nil {
				return err
			}
			if err := g.checkSplit(own, s, stored); err != nil {
				return err
			}
		}
	}
	return nil
}

func (g *Group) checkPair(own *Group, s, stored Subscription) error {
	for _, h := range s.Handlers {
		for _, old := range stored.Handlers {
			if !pattern.Overlap(h.Topic, old.Topic) || own.Subscription(stored.Name).Overlaps(old.Topic) {
				continue
			}
			renamesOrder := h.Name == old.Name && s.SharesOrder() && stored.SharesOrder() && !g.Knows(s.Name) && own.Subscription(stored.Name) == nil
			renamesHandler := g.isNew(s, h) && !own.Knows(old.Name)
			splitsMessages := (s.BrokerRetry || stored.BrokerRetry) && !own.Knows(old.Name) && !g.hasHad(s.Name, h.Topic)
			absorbsHandler := !own.Knows(old.Name) && !g.hasHad(s.Name, h.Topic) && !g.hasTaken(h.Name, old.Topic)
			unrelated := names(s.Unrelated, stored.Name, old.Name) || names(stored.Unrelated, s.Name, h.Name)
			switch {
			case splitsMessages:
				return fmt.Errorf("topic %s of subscription %s in group %s is new, and this program lacks the subscription %s, which also takes its messages, "+
					"but with BrokerRetry only one of them would get each; keep the old name with subscribe.Name(%q), or give a different handler its own subscribe.Group; %s",
					h.Topic, h.Name, g.Name, old.Name, old.Name, RemovalAdvice(g.Name, old.Name))
			case unrelated:
			case renamesOrder:
				return fmt.Errorf("the order %s of group %s is new, and this program lacks the order %s, which has the same handler %s; "+
					"keep the old name in subscribe.OrderedWith or Sequential, or add subscribe.Unrelated(%q) if no key needs its order during the rollout; "+
					"a different handler also needs a subscribe.Name of its own; %s",
					s.Name, g.Name, stored.Name, h.Name, stored.Name, RemovalAdvice(g.Name, stored.Name))
			case renamesHandler:
				return fmt.Errorf("subscription %s of group %s is new, and this program lacks the subscription %s, which also takes its messages, "+
					"so a renamed handler would get them twice; keep the old name with subscribe.Name(%q), or add subscribe.Unrelated(%q) if they are different handlers; %s",
					h.Name, g.Name, old.Name, old.Name, old.Name, RemovalAdvice(g.Name, old.Name))
			case absorbsHandler:
				return fmt.Errorf("subscription %s of group %s now also takes the messages of the subscription %s, which this program lacks, "+
					"so a merged handler would get them twice; keep both subscriptions, which may share a function, or follow docs/deploying.md#merging-subscriptions, "+
					"or add subscribe.Unrelated(%q) if they are different handlers; %s",
					h.Name, g.Name, old.Name, old.Name, RemovalAdvice(g.Name, old.Name))
			}
		}
	}
	return nil
}

// checkSplit refuses a handler that takes over messages from a stored subscription, which the program keeps without them.
func (g *Group) checkSplit(own *Group, s, stored Subscription) error {
	if s.BrokerRetry && stored.BrokerRetry { // only the instance that receives a message handles it
		return nil
	}
	kept := own.Subscription(stored.Name)
	for _, h := range s.Handlers {
		for _, old := range stored.Handlers {
			isKept := kept != nil || own.Knows(old.Name)
			losesTopic := pattern.Overlap(h.Topic, old.Topic) && !kept.Overlaps(h.Topic) && !own.hasTaken(old.Name, h.Topic)
			gainsTopic := !g.hasHad(s.Name, h.Topic) && !g.hasTaken(h.Name, old.Topic)
			unrelated := names(s.Unrelated, stored.Name, old.Name) || names(stored.Unrelated, s.Name, h.Name) || kept != nil && names(kept.Unrelated, s.Name, h.Name)
			if isKept && losesTopic && gainsTopic && !unrelated {
				return fmt.Errorf("subscription %s of group %s takes over %s from the subscription %s, which still has the topic %s in these tables, "+
					"so a split handler would get those messages twice; keep one subscription, or follow docs/deploying.md#splitting-a-subscription, "+
					"or add subscribe.Unrelated(%q) if they are different handlers",
					h.Name, g.Name, h.Topic, old.Name, old.Topic, old.Name)
			}
		}
	}
	return nil
}

// RemovalAdvice ends a refusal. It is for tables that have a subscription which no program will run again,
// as after a restore or on a developer's machine.
func RemovalAdvice(group, name string) string {
	return fmt.Sprintf("if %s is gone from group %s for good, remove it and give up its waiting messages with `gocap unsubscribe %s %s` (docs/deploying.md#if-start-refuses-a-subscription)",
		name, group, shell.Quote(group), shell.Quote(name))
}

// isNew reports whether the group has never had a handler of a subscription.
func (g *Group) isNew(s Subscription, h Handler) bool {
	stored := g.Subscription(s.Name)
	return !g.Knows(h.Name) && (stored == nil || stored.indexOfTopic(h.Topic) < 0)
}

// hasTaken reports whether a handler takes or took any message of a topic, in whichever subscription.
func (g *Group) hasTaken(handler, topic string) bool {
	takes := func(h Handler) bool { return h.Name == handler && pattern.Overlap(h.Topic, topic) }
	has := func(s Subscription) bool { return slices.ContainsFunc(s.Handlers, takes) }
	had := func(f Former) bool { return takes(f.Handler) }
	return slices.ContainsFunc(g.Subscriptions, has) || slices.ContainsFunc(g.Former, had)
}

// hasHad reports whether a subscription has or had exactly this topic or pattern.
func (g *Group) hasHad(subscriber, topic string) bool {
	s := g.Subscription(subscriber)
	had := func(f Former) bool { return f.Subscriber == subscriber && f.Topic == topic }
	return s != nil && s.indexOfTopic(topic) >= 0 || slices.ContainsFunc(g.Former, had)
}

func names(unrelated []string, subscription, handler string) bool {
	return slices.Contains(unrelated, subscription) || slices.Contains(unrelated, handler)
}

// CheckMove refuses a program that seems to have moved a subscription from another group of its service to this one.
// The inbox finds duplicates only within a group.
func (g *Group) CheckMove(p Program, from *Group) error {
	ownInFormer := &Group{Subscriptions: p[from.Name]}
	for _, s := range p[g.Name] {
		for _, stored := range from.Subscriptions {
			sameService := s.Service != "" && s.Service == stored.Service
			if !sameService || s.Relays || stored.Relays || AreUnrelated(g.Name, s, from.Name, stored) {
				continue
			}
			for _, h := range s.Handlers {
				var moved string
				switch {
				case s.Name == stored.Name && ownInFormer.Subscription(s.Name) == nil:
					moved = s.Name
				case stored.hasHandler(h.Name) && !ownInFormer.Knows(h.Name):
					moved = h.Name
				}
				if moved != "" && g.isNew(s, h) && stored.Overlaps(h.Topic) {
					return fmt.Errorf("%w; %s", MoveError(s.Name, g.Name, from.Name), RemovalAdvice(from.Name, moved))
				}
			}
		}
	}
	return nil
}

// AreUnrelated reports whether one of two subscriptions in different groups names the other's group in subscribe.Unrelated.
func AreUnrelated(group string, s Subscription, otherGroup string, other Subscription) bool {
	return slices.Contains(s.Unrelated, otherGroup) || slices.Contains(other.Unrelated, group)
}

// MoveError describes a subscription that its service has had in another group.
func MoveError(name, group, former string) error {
	return fmt.Errorf("subscription %s is in group %s, but its service has had it in group %s, so messages would be handled twice or left behind; "+
		"keep the group and use subscribe.OwnWorkers, or add subscribe.Unrelated(%q) if it is a different handler", name, group, former, former)
}

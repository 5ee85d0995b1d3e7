package deploy

import (
	"fmt"
	"slices"
	"strings"

	"github.com/capbus/gocap/internal/consumer"
	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/internal/metadata/groupdef"
	"github.com/capbus/gocap/operator"
)

// derivedGroupPrefix begins the group of a program without DefaultGroupName in the stored formats up to 11.
const derivedGroupPrefix = "cap.queue."

// checkGroups finds subscriptions that this program has or recently had in another group, even under another
// DefaultGroupName. It refuses one that is new to its present group, whose definition is among drafts. Otherwise
// the change has already happened, and it warns while both groups run.
func (d *Deployer) checkGroups(drafts groupdef.Groups, s *startState) error {
	known := slices.DeleteFunc(slices.Clone(s.known), func(g metadata.KnownGroup) bool { return g.Version != d.cfg.Self.Version })
	history := groupHistory{self: d.cfg.Self, known: known, instances: slices.Concat(s.peers, lastInstances(known))}
	for _, rt := range d.cfg.Consumer.Routes() {
		isNew := !drafts[rt.Group].Knows(rt.Name) && history.isNewInGroup(rt)
		if name := history.abandonedDefault(d.cfg.GroupNamePrefix, rt); isNew && name != "" {
			return fmt.Errorf("subscription %s is in group %s, but a default group on these tables has had its topic, so messages would be handled twice "+
				"or left behind; set DefaultGroupName to %q, or upgrade the other program first if that is its group", rt.Name, rt.Group, name)
		}
		for i, other := range history.instances {
			former := history.formerGroup(other, rt)
			if former == "" || d.mayShareName(rt, former, s) {
				continue
			}
			err := groupdef.MoveError(rt.Name, rt.Group, former)
			if isNew && s.find(d.cfg.Self.Version, former) != nil { // only a defined subscription can be removed
				return fmt.Errorf("%w; %s", err, groupdef.RemovalAdvice(former, rt.Name))
			}
			if isNew {
				return err
			}
			if running := i < len(s.peers); running {
				d.cfg.Advice.Warn(err.Error())
			}
		}
	}
	return nil
}

// mayShareName reports whether the subscription of that name in another group is unrelated, or has been removed.
func (d *Deployer) mayShareName(rt consumer.Route, otherGroup string, s *startState) bool {
	var other groupdef.Subscription
	if g := s.find(d.cfg.Self.Version, otherGroup); g != nil && g.Knows(rt.Name) {
		if g.Subscription(rt.Name) == nil {
			return true
		}
		other = *g.Subscription(rt.Name)
	}
	return groupdef.AreUnrelated(rt.Group, *d.program.Subscription(rt.Group, rt.Name), otherGroup, other)
}

// groupHistory is what a starting instance knows of the groups that use its tables.
type groupHistory struct {
	self      operator.Instance
	known     []metadata.KnownGroup
	instances []operator.Instance // the running ones, and the last of each known group
}

// lastInstances describes the instances that have last recorded the groups, however they have ended.
func lastInstances(known []metadata.KnownGroup) (instances []operator.Instance) {
	for _, g := range known {
		i := slices.IndexFunc(instances, func(in operator.Instance) bool { return in.ID == g.Instance })
		if i < 0 {
			i = len(instances)
			instances = append(instances, operator.Instance{ID: g.Instance, Program: g.Program})
		}
		for _, h := range g.Handlers {
			instances[i].Subscriptions = append(instances[i].Subscriptions, operator.Subscription{Group: g.Name, Name: h.Name, Topic: h.Topic})
		}
	}
	return instances
}

// isNewInGroup reports whether nothing shows that a subscription's group has had it.
func (h groupHistory) isNewInGroup(rt consumer.Route) bool {
	if slices.ContainsFunc(h.instances, func(in operator.Instance) bool { return hasSubscription(in, rt.Group, rt.Name) }) {
		return false
	}
	return !slices.ContainsFunc(h.known, func(g metadata.KnownGroup) bool {
		return g.Name == rt.Group && len(g.Handlers) == 0 && slices.Contains(g.Topics, rt.Topics()[0])
	})
}

// abandonedDefault returns the name, without GroupNamePrefix, of a derived group that had the topic of a
// subscription. It returns "" if there is none.
func (h groupHistory) abandonedDefault(prefix string, rt consumer.Route) string {
	if rt.Announce != nil {
		return ""
	}
	for _, g := range h.known {
		path, isDerived := strings.CutPrefix(g.Name, consumer.WithPrefix(prefix, derivedGroupPrefix))
		hasOnlyTopics := g.Program == "" // formerGroup checks an entry that lists its handlers
		if isDerived && hasOnlyTopics && slices.Contains(g.Topics, rt.Topics()[0]) && !h.self.Serves(g.Name) {
			return derivedGroupPrefix + path
		}
	}
	return ""
}

// formerGroup returns the group in which another instance of this service has a subscription instead, or "".
// A broadcast needs a group of its own.
func (h groupHistory) formerGroup(other operator.Instance, rt consumer.Route) string {
	if rt.Announce != nil || hasSubscription(other, rt.Group, rt.Name) {
		return ""
	}
	for _, s := range other.Subscriptions {
		sameName := s.Name == rt.Name && slices.Contains(rt.Topics(), s.Topic) && !s.Relays
		if !sameName || hasSubscription(h.self, s.Group, rt.Name) {
			continue
		}
		sharesGroup := h.self.Serves(s.Group) || other.Serves(rt.Group)
		if sharesGroup || h.hasRoleOf(other) && !h.isOtherCode(s, rt) {
			return s.Group
		}
	}
	return ""
}

// hasRoleOf reports whether another instance runs the same program, and has no subscription that this one lacks.
func (h groupHistory) hasRoleOf(other operator.Instance) bool {
	isLacking := func(theirs operator.Subscription) bool {
		return !slices.ContainsFunc(h.self.Subscriptions, func(own operator.Subscription) bool { return own.Name == theirs.Name })
	}
	return h.self.Program == other.Program && !slices.ContainsFunc(other.Subscriptions, isLacking)
}

// isOtherCode reports whether a subscription is known to have other functions than a route, as in another role of the program.
func (h groupHistory) isOtherCode(s operator.Subscription, rt consumer.Route) bool {
	return slices.ContainsFunc(h.known, func(g metadata.KnownGroup) bool {
		return g.Name == s.Group && slices.ContainsFunc(g.Handlers, func(known metadata.KnownHandler) bool {
			return known.Name == s.Name && known.Code != rt.Code
		})
	})
}

func hasSubscription(in operator.Instance, group, name string) bool {
	_, has := in.Subscription(operator.SubscriptionID{Group: group, Subscriber: name})
	return has
}

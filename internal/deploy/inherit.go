package deploy

import (
	"context"
	"fmt"
	"slices"

	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/internal/metadata/groupdef"
)

// A group can have subscriptions that no Start has added to its definition: those of an earlier Version, and those
// in data from before format 13, which has no definitions.

// inherit gives a new definition the subscriptions that the group has had in this version and in AlsoVersions.
func (d *Deployer) inherit(g *groupdef.Group, s *startState) {
	add := func(old groupdef.Subscription) {
		if g.Subscription(old.Name) == nil {
			g.Add(old)
		}
	}
	for _, version := range append([]string{d.cfg.Self.Version}, d.cfg.Self.AlsoVersions...) {
		if earlier := s.find(version, g.Name); earlier != nil {
			for _, old := range earlier.Subscriptions {
				add(old)
			}
			g.Former = append(g.Former, earlier.Former...)
			continue
		}
		for _, known := range s.known {
			if known.Version == version && known.Name == g.Name {
				for _, old := range subscriptionsOf(known) {
					add(old)
				}
			}
		}
	}
}

// subscriptionsOf returns those of the last instance of a group. The entry does not say how they are ordered.
func subscriptionsOf(known metadata.KnownGroup) []groupdef.Subscription {
	var g groupdef.Group
	for _, h := range known.Handlers {
		s := groupdef.Subscription{Name: h.Name, Handlers: []groupdef.Handler{{Name: h.Name, Topic: h.Topic}}, BrokerRetry: known.BrokerRetry}
		if !known.BrokerRetry {
			s.Order = groupdef.ByPublisher
			s.MixedKeys = true
		}
		g.Add(s)
	}
	return g.Subscriptions
}

// addOwnWithRows adds those of the program's subscriptions that are older than the definition, as their rows show.
func (d *Deployer) addOwnWithRows(ctx context.Context, g *groupdef.Group) error {
	ctx, cancel := context.WithTimeout(ctx, replyTimeout)
	defer cancel()
	names, err := d.cfg.Storage.Subscribers(ctx, g.Version, g.Name)
	if err != nil {
		return fmt.Errorf("storage: list the subscribers of group %s: %w", g.Name, err)
	}
	for _, own := range d.program[g.Name] {
		if slices.Contains(names, own.Name) && !g.Knows(own.Name) {
			g.Add(own)
		}
	}
	return nil
}

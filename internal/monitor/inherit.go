package monitor

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/internal/metadata/groupdef"
	"github.com/capbus/gocap/operator"
)

// A group can have subscriptions that no Start has added to its definition: those of an earlier Version, and those
// of 0.12.0, which stores no definitions.

// inherit gives a new definition the subscriptions that the group has had in this version and in AlsoVersions.
func (r *Reporter) inherit(g *groupdef.Group, s *startState) {
	add := func(old groupdef.Subscription) {
		if g.Subscription(old.Name) == nil {
			g.Add(old)
		}
	}
	for _, version := range append([]string{r.self.Version}, r.self.AlsoVersions...) {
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
func (r *Reporter) addOwnWithRows(ctx context.Context, g *groupdef.Group) error {
	ctx, cancel := context.WithTimeout(ctx, replyTimeout)
	defer cancel()
	names, err := r.store.Subscribers(ctx, g.Version, g.Name)
	if err != nil {
		return fmt.Errorf("storage: list the subscribers of group %s: %w", g.Name, err)
	}
	for _, own := range r.program[g.Name] {
		if slices.Contains(names, own.Name) && !g.Knows(own.Name) {
			g.Add(own)
		}
	}
	return nil
}

// addReported adds the subscriptions of the instances that do not add their own.
func addReported(g *groupdef.Group, peers []operator.Instance) {
	for _, in := range peers {
		if storesNoDefinitions(in) {
			for _, s := range programOf(in)[g.Name] {
				g.Add(s)
				g.EndArrival(s.Name, s.Name) // that release receives without waiting
			}
		}
	}
}

// storesNoDefinitions reports whether an instance is of 0.12.0, whose report names no handlers.
func storesNoDefinitions(in operator.Instance) bool {
	return len(in.Subscriptions) > 0 && in.Subscriptions[0].Handler == ""
}

const (
	// learnDelay is the time in which an instance of 0.12.0 reads the reports of the others.
	learnDelay = metadata.SyncInterval + 2*time.Second
	// joinReserve is the time that Start must have left after that.
	joinReserve = 3 * time.Second
)

// mustLearn reports whether an instance of 0.12.0 lacks one of this one's subscriptions in a group. It knows of
// those only while they are reported.
func (r *Reporter) mustLearn(in operator.Instance, group string) bool {
	isLacking := func(own operator.Subscription) bool {
		return own.Group == group && !slices.ContainsFunc(in.Subscriptions, func(s operator.Subscription) bool { return s.ID() == own.ID() && s.Topic == own.Topic })
	}
	return storesNoDefinitions(in) && in.Serves(group) && slices.ContainsFunc(r.self.Subscriptions, isLacking)
}

// timeToLearn returns how long a running instance may take to store rows for this one's subscriptions in a group.
func (r *Reporter) timeToLearn(ctx context.Context, in operator.Instance, group string) time.Duration {
	if !storesNoDefinitions(in) {
		return groupdef.MaxAge
	}
	if !r.mustLearn(in, group) {
		return 0
	}
	deadline, bounded := ctx.Deadline()
	if bounded && time.Until(deadline) < learnDelay+joinReserve && !extendsOrder(r.e.Consumer.Routes(), []operator.Instance{in}) {
		return max(0, time.Until(deadline)-joinReserve) // that release never promised more
	}
	return learnDelay
}

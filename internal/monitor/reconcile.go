package monitor

import (
	"context"
	"errors"
	"reflect"
	"slices"
	"time"

	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/internal/metadata/groupdef"
	"github.com/capbus/gocap/operator"
)

const (
	// patientSyncs is how many syncs, a minute's worth, a handler of a shared order must lack an instance before the
	// order continues without it. A restart is then no reason to let later messages overtake its own. For as long
	// after a failed sync, no topic is taken away, because reports expire during an outage.
	patientSyncs = int(time.Minute / metadata.SyncInterval)
	// keyCheckInterval exceeds the time between a receiver's choice of an old key and its insert.
	keyCheckInterval = time.Minute
)

// reconciling is the state that reconcile keeps between its calls.
type reconciling struct {
	unsteady  int             // see patientSyncs
	missed    map[topicOf]int // the syncs in a row in which no instance has had a topic
	keyChecks map[operator.SubscriptionID]keyCheck
}

type topicOf struct {
	subscription operator.SubscriptionID
	topic        string
}

// keyCheck is the last look at the keys of a subscription that has MixedKeys.
type keyCheck struct {
	at      time.Time
	cleanIn int64 // the revision of the definition if all keys were of its kind, and otherwise 0
}

// reconcile keeps the topics in the definitions of this instance's groups equal to those of the running instances.
func (r *Reporter) reconcile(ctx context.Context) error {
	if len(r.program) == 0 {
		return nil
	}
	groups, err := r.e.Consumer.Definitions().Read(ctx)
	var peers []operator.Instance
	if err == nil {
		peers, err = r.readPeers(ctx)
	}
	if err != nil {
		r.reconciling.unsteady = patientSyncs
		return err
	}
	r.reconciling.unsteady = max(0, r.reconciling.unsteady-1)
	r.noteAbsent(groups, peers)
	missed := map[topicOf]int{}
	var errs []error
	for name := range r.program {
		running := r.runningIn(name, peers)
		r.countMissed(groups.Of(name), running, missed)
		errs = append(errs, r.followInstances(ctx, name, groups.Of(name), peers, missed), r.endMixedKeys(ctx, groups.Of(name), running))
	}
	r.reconciling.missed = missed
	return errors.Join(append(errs, r.unbindUnneeded(ctx, groups, peers))...)
}

func (r *Reporter) countMissed(g *groupdef.Group, running []groupdef.Subscription, missed map[topicOf]int) {
	for _, s := range g.Subscriptions {
		for _, topic := range s.Topics() {
			runs := func(other groupdef.Subscription) bool {
				return other.Name == s.Name && slices.Contains(other.Topics(), topic)
			}
			key := topicOf{operator.SubscriptionID{Group: g.Name, Subscriber: s.Name}, topic}
			if !slices.ContainsFunc(running, runs) {
				missed[key] = r.reconciling.missed[key] + 1
			}
		}
	}
}

// followInstances writes only if the definition has to change.
func (r *Reporter) followInstances(ctx context.Context, group string, stored *groupdef.Group, peers []operator.Instance, missed map[topicOf]int) error {
	isGone := func(s *groupdef.Subscription, h groupdef.Handler) bool {
		syncs := missed[topicOf{operator.SubscriptionID{Group: group, Subscriber: s.Name}, h.Topic}]
		inOrder := s.SharesOrder() || s.Order == groupdef.Sequential
		return syncs > patientSyncs || syncs > 0 && !inOrder
	}
	follow := func(g *groupdef.Group, peers []operator.Instance) error {
		if r.reconciling.unsteady == 0 {
			if err := r.claim(ctx, g, peers); err != nil {
				return err
			}
		}
		for _, own := range r.program[group] { // others take them away while this instance cannot report
			g.Add(own)
		}
		if r.reconciling.unsteady == 0 {
			g.Narrow(r.runningIn(group, peers), isGone)
		}
		return nil
	}
	draft := stored.Clone()
	if err := follow(draft, peers); err != nil || reflect.DeepEqual(draft, stored) {
		return err
	}
	_, err := groupdef.Update(ctx, r.store, r.self.Version, group, func(g *groupdef.Group) error {
		peers, err := r.readPeers(ctx)
		if err == nil {
			err = follow(g, peers)
		}
		return err
	})
	r.e.Consumer.Rollout().Wake()
	return err
}

// endMixedKeys clears MixedKeys once all instances agree on a subscription, and two checks have found no key of another kind.
func (r *Reporter) endMixedKeys(ctx context.Context, g *groupdef.Group, running []groupdef.Subscription) error {
	for _, s := range g.Subscriptions {
		id := operator.SubscriptionID{Group: g.Name, Subscriber: s.Name}
		last := r.reconciling.keyChecks[id]
		differs := func(other groupdef.Subscription) bool {
			return other.Name == s.Name && (other.Order != s.Order || len(other.Handlers) != len(s.Handlers))
		}
		if !s.MixedKeys || !r.self.Has(id) || time.Since(last.at) < keyCheckInterval || slices.ContainsFunc(running, differs) {
			continue
		}
		clean, err := r.e.Consumer.Rollout().HasOnlyOwnKeys(ctx, g.Name, s.Name)
		if err != nil {
			return err
		}
		check := keyCheck{at: time.Now()}
		if clean {
			check.cleanIn = g.Revision
		}
		r.reconciling.keyChecks[id] = check
		if !clean || last.cleanIn != g.Revision {
			continue
		}
		_, err = groupdef.Update(ctx, r.store, g.Version, g.Name, func(stored *groupdef.Group) error {
			if s := stored.Subscription(s.Name); s != nil && stored.Revision == g.Revision {
				s.MixedKeys = false
				if s.SharesOrder() {
					s.MixedUntil = time.Now().UTC()
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

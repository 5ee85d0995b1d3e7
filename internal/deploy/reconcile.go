package deploy

import (
	"context"
	"errors"
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/internal/metadata/groupdef"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
)

const (
	// patientSyncs is how many syncs, a minute's worth, a handler of a shared order must lack an instance before the
	// order continues without it. A restart is then no reason to let later messages overtake its own. For as long
	// after a failed sync, no topic is taken away, because reports expire during an outage.
	patientSyncs = int(time.Minute / metadata.SyncInterval)
	// keyCheckInterval exceeds the time between a receiver's choice of an old key and its insert.
	keyCheckInterval = time.Minute
)

// reconciling is the state that Reconcile keeps between its calls.
type reconciling struct {
	unsteady  int             // see patientSyncs
	missed    map[topicOf]int // the syncs in a row in which no instance has had a topic
	keyChecks map[operator.SubscriptionID]keyCheck
}

type topicOf struct {
	subscription operator.SubscriptionID
	topic        string
}

// keyCheck is the last check of the keys of a subscription that has MixedKeys.
type keyCheck struct {
	at      time.Time
	cleanIn int64 // the revision of the definition if all keys were of its kind, and otherwise 0
}

// Reconcile keeps the topics in the definitions of this instance's groups equal to those of the running instances.
// It is called every metadata.SyncInterval.
func (d *Deployer) Reconcile(ctx context.Context) error {
	if len(d.program) == 0 {
		return nil
	}
	groups, err := d.cfg.Consumer.Definitions().Read(ctx)
	var peers []operator.Instance
	if err == nil {
		peers, err = d.readPeers(ctx)
	}
	if err != nil {
		d.reconciling.unsteady = patientSyncs
		return err
	}
	d.reconciling.unsteady = max(0, d.reconciling.unsteady-1)
	d.noteAbsent(groups, peers)
	missed := map[topicOf]int{}
	var errs []error
	for name := range d.program {
		running := d.runningIn(name, peers)
		d.countMissed(groups.Of(name), running, missed)
		errs = append(errs, d.followInstances(ctx, name, groups.Of(name), peers, missed), d.endMixedKeys(ctx, groups.Of(name), running))
	}
	d.reconciling.missed = missed
	return errors.Join(append(errs, d.unbindUnneeded(ctx, groups, peers))...)
}

// noteAbsent remembers the defined subscriptions that no instance has.
func (d *Deployer) noteAbsent(groups groupdef.Groups, peers []operator.Instance) {
	running := map[operator.SubscriptionID]bool{}
	for _, in := range append(slices.Clip(peers), d.cfg.Self) {
		for _, s := range in.Subscriptions {
			running[s.ID()] = true
		}
	}
	var absent []storage.SubscriptionName
	for _, name := range slices.Sorted(maps.Keys(groups)) {
		for _, s := range groups[name].Subscriptions {
			if id := (operator.SubscriptionID{Group: name, Subscriber: s.Name}); !running[id] {
				absent = append(absent, storage.SubscriptionName(id))
			}
		}
	}
	d.cfg.Consumer.Rollout().SetAbsent(absent)
}

func (d *Deployer) countMissed(g *groupdef.Group, running []groupdef.Subscription, missed map[topicOf]int) {
	for _, s := range g.Subscriptions {
		for _, topic := range s.Topics() {
			runs := func(other groupdef.Subscription) bool {
				return other.Name == s.Name && slices.Contains(other.Topics(), topic)
			}
			key := topicOf{operator.SubscriptionID{Group: g.Name, Subscriber: s.Name}, topic}
			if !slices.ContainsFunc(running, runs) {
				missed[key] = d.reconciling.missed[key] + 1
			}
		}
	}
}

// followInstances writes only if the definition has to change.
func (d *Deployer) followInstances(ctx context.Context, group string, stored *groupdef.Group, peers []operator.Instance, missed map[topicOf]int) error {
	isGone := func(s *groupdef.Subscription, h groupdef.Handler) bool {
		syncs := missed[topicOf{operator.SubscriptionID{Group: group, Subscriber: s.Name}, h.Topic}]
		inOrder := s.SharesOrder() || s.Order == groupdef.Sequential
		return syncs > patientSyncs || syncs > 0 && !inOrder
	}
	follow := func(g *groupdef.Group, peers []operator.Instance) error {
		if d.reconciling.unsteady == 0 {
			if err := d.claim(ctx, g, peers); err != nil {
				return err
			}
		}
		for _, own := range d.program[group] { // others take them away while this instance cannot report
			g.Add(own)
		}
		if d.reconciling.unsteady == 0 {
			g.Narrow(d.runningIn(group, peers), isGone)
		}
		return nil
	}
	draft := stored.Clone()
	if err := follow(draft, peers); err != nil || reflect.DeepEqual(draft, stored) {
		return err
	}
	_, err := groupdef.Update(ctx, d.cfg.Storage, d.cfg.Self.Version, group, func(g *groupdef.Group) error {
		peers, err := d.readPeers(ctx)
		if err == nil {
			err = follow(g, peers)
		}
		return err
	})
	d.cfg.Consumer.Rollout().Wake()
	return err
}

// endMixedKeys clears MixedKeys once all instances agree on a subscription, and two checks have found no key of another kind.
func (d *Deployer) endMixedKeys(ctx context.Context, g *groupdef.Group, running []groupdef.Subscription) error {
	for _, s := range g.Subscriptions {
		id := operator.SubscriptionID{Group: g.Name, Subscriber: s.Name}
		last := d.reconciling.keyChecks[id]
		differs := func(other groupdef.Subscription) bool {
			return other.Name == s.Name && (other.Order != s.Order || len(other.Handlers) != len(s.Handlers))
		}
		if !s.MixedKeys || !d.cfg.Self.Has(id) || time.Since(last.at) < keyCheckInterval || slices.ContainsFunc(running, differs) {
			continue
		}
		clean, err := d.cfg.Consumer.Rollout().HasOnlyOwnKeys(ctx, g.Name, s.Name)
		if err != nil {
			return err
		}
		check := keyCheck{at: time.Now()}
		if clean {
			check.cleanIn = g.Revision
		}
		d.reconciling.keyChecks[id] = check
		if !clean || last.cleanIn != g.Revision {
			continue
		}
		_, err = groupdef.Update(ctx, d.cfg.Storage, g.Version, g.Name, func(stored *groupdef.Group) error {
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

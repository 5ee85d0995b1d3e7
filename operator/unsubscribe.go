package operator

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/capbus/gocap/internal/metadata/groupdef"
	"github.com/capbus/gocap/internal/util/backoff"
)

// ActionRemoveSubscription is the action of RemoveSubscription. The messages that it gives up have an entry of their own.
const ActionRemoveSubscription Action = "remove-subscription"

// Errors of RemoveSubscription.
var (
	// ErrSubscriptionRuns means that an instance has the subscription. One that was killed counts for a minute.
	ErrSubscriptionRuns = errors.New("an instance has this subscription; first deploy a release without it")
	// ErrNoSuchSubscription means that the group has never had the subscription.
	ErrNoSuchSubscription = errors.New("the group has no such subscription")
)

// AbsentSubscription is a subscription that no instance has. Its messages wait until one returns, or until it is removed.
type AbsentSubscription struct {
	SubscriptionID

	Topics []string `json:"topics"`
}

// absentSubscriptions returns those of all versions, sorted by group and name.
func (o *Operator) absentSubscriptions(ctx context.Context, instances []Instance) ([]AbsentSubscription, error) {
	groups, err := groupdef.All(ctx, o.store)
	if err != nil {
		return nil, fmt.Errorf("operator: subscriptions: %w", err)
	}
	topics := map[SubscriptionID][]string{}
	for _, g := range groups {
		for _, s := range g.Subscriptions {
			if id := (SubscriptionID{g.Name, s.Name}); !anyHas(instances, id) {
				topics[id] = append(topics[id], s.Topics()...)
			}
		}
	}
	var absent []AbsentSubscription
	for _, id := range slices.SortedFunc(maps.Keys(topics), SubscriptionID.compare) {
		absent = append(absent, AbsentSubscription{id, distinctNames(topics[id])})
	}
	return absent, nil
}

// anyHas also counts a handler of that name in a shared order, because the subscription's messages follow it.
func anyHas(instances []Instance, id SubscriptionID) bool {
	isIt := func(s Subscription) bool { return s.ID() == id || s.Group == id.Group && s.Handler == id.Subscriber }
	return slices.ContainsFunc(instances, func(in Instance) bool { return slices.ContainsFunc(in.Subscriptions, isIt) })
}

// RemoveOptions configure RemoveSubscription.
type RemoveOptions struct {
	// DryRun changes nothing, and reports what would be done. It counts up to MostCounted messages. Defaults to false.
	DryRun bool
	// Progress is as in Bulk.
	Progress Progress
}

// Removal is the result of RemoveSubscription.
type Removal struct {
	// Result is that of giving up the waiting messages, so Done is their number.
	Result

	// More means that a dry run has stopped counting, so Done is a lower bound.
	More bool `json:"more,omitempty"`
	// Unbound lists the topics that no other subscription of the group has. A running instance removes their bindings
	// within seconds, if its transport can.
	Unbound []string `json:"unbound,omitempty"`
}

// RemoveSubscription ends a subscription that no instance has, in all versions. No more messages are stored for it,
// and those that wait are given up. If it is deployed again, it gets the messages from that Start on.
// After an error, call it again.
//
// It can fail with ErrInvalid, ErrNoSuchSubscription or ErrSubscriptionRuns.
func (o *Operator) RemoveSubscription(ctx context.Context, id SubscriptionID, opts RemoveOptions) (r Removal, err error) {
	if err := id.validate(); err != nil {
		return r, err
	}
	groups, err := o.removable(ctx, id)
	if err != nil {
		return r, fmt.Errorf("operator: remove subscription %q of group %q: %w", id.Subscriber, id.Group, err)
	}
	for _, g := range groups {
		after := g.Clone()
		after.Unneeded = nil
		after.Remove(id.Subscriber)
		r.Unbound = distinctNames(append(r.Unbound, after.Unneeded...))
	}
	waiting := Filter{Box: Received, Group: id.Group, Subscriber: id.Subscriber}
	if opts.DryRun {
		r.Result, err = o.GiveUpMatching(ctx, waiting, Bulk{DryRun: true, Most: MostCounted, Progress: opts.Progress})
		r.More = r.Done == MostCounted
		return r, err
	}
	removal, err := o.changeGroup(ctx, ActionRemoveSubscription, id.target(), func() error { return o.undefine(ctx, id, groups) })
	if err != nil {
		return r, err
	}
	r.Result, err = o.GiveUpMatching(ctx, waiting, Bulk{Progress: opts.Progress})
	r.AuditError = cmp.Or(r.AuditError, removal.AuditError)
	return r, err
}

// removable returns the definitions that have or had a subscription. Its bindings can outlast it.
func (o *Operator) removable(ctx context.Context, id SubscriptionID) ([]*groupdef.Group, error) {
	groups, err := groupdef.All(ctx, o.store)
	if err == nil {
		err = o.checkAbsent(ctx, id)
	}
	if err != nil {
		return nil, err
	}
	groups = slices.DeleteFunc(groups, func(g *groupdef.Group) bool { return g.Name != id.Group })
	var names []string
	for _, g := range groups {
		for _, s := range g.Subscriptions {
			names = append(names, s.Name)
		}
	}
	groups = slices.DeleteFunc(groups, func(g *groupdef.Group) bool {
		had := slices.ContainsFunc(g.Former, func(f groupdef.Former) bool { return f.Subscriber == id.Subscriber })
		return !had && g.Subscription(id.Subscriber) == nil
	})
	if len(groups) == 0 {
		return nil, fmt.Errorf("%w; it has %q", ErrNoSuchSubscription, distinctNames(names))
	}
	return groups, nil
}

func (o *Operator) checkAbsent(ctx context.Context, id SubscriptionID) error {
	instances, err := o.instances.All(ctx)
	if err == nil && anyHas(instances, id) {
		return ErrSubscriptionRuns
	}
	return err
}

// undefine returns when no receiver begins to store messages for the subscription.
func (o *Operator) undefine(ctx context.Context, id SubscriptionID, groups []*groupdef.Group) error {
	for _, g := range groups {
		_, err := groupdef.Update(ctx, o.store, g.Version, g.Name, func(g *groupdef.Group) error {
			g.Remove(id.Subscriber)
			return o.checkAbsent(ctx, id)
		})
		if err != nil {
			return err
		}
	}
	if err := o.subscriptionPauses().Delete(ctx, id.entryName()); err != nil {
		return err
	}
	if !backoff.Sleep(ctx, groupdef.MaxAge) {
		return ctx.Err()
	}
	return o.checkAbsent(ctx, id) // an instance that has started meanwhile keeps the messages
}

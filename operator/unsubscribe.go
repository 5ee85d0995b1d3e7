package operator

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/capbus/gocap/internal/metadata/groupdef"
	"github.com/capbus/gocap/internal/util/backoff"
)

// ActionRemoveSubscription is the action of RemoveSubscription. Its Result counts the messages that were given up.
const ActionRemoveSubscription Action = "remove-subscription"

// Errors of RemoveSubscription.
var (
	// ErrSubscriptionRuns means that an instance has the subscription. One that was killed counts for a minute.
	ErrSubscriptionRuns = errors.New("an instance has this subscription; first deploy a release without it")
	// ErrNoSuchSubscription means that the group has never had the subscription or handler, and has lost no such topic.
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
	// KeepQueue leaves the group's queue bound after its last subscription. Set it if a service with other tables has
	// taken over the group, or that service gets no more messages. Defaults to false.
	KeepQueue bool
	// Progress is as in Bulk.
	Progress Progress
}

// Removal is the result of RemoveSubscription.
type Removal struct {
	// Result is that of giving up the waiting messages, so Done is their number.
	Result
	Removed

	// More means that a dry run has stopped counting, so Done is a lower bound.
	More bool `json:"more,omitempty"`
}

// Removed says what RemoveSubscription ends, and what it leaves in the broker.
type Removed struct {
	SubscriptionID

	// Topics are the topics and patterns that end. Receivers drop their messages, unless another subscription takes them.
	Topics []string `json:"topics"`
	// OnlyTopics means that the name is that of a handler in a shared order, or a lost topic. The subscription remains.
	OnlyTopics bool `json:"only_topics,omitempty"`
	// Queues has the group's queue for each version in which no subscription is left.
	Queues []LeftQueue `json:"queues,omitempty"`
	// Unbound lists the topics of such a group that no other group on these tables takes. Unless another service takes
	// them, their publishers first need them in Options.OptionalTopics, or they block the later messages of their keys.
	// It is empty for a broker that accepts messages without a subscriber.
	Unbound []string `json:"unbound,omitempty"`
}

// RemoveSubscription ends a subscription that no instance has, in all versions. No more messages are stored for it,
// and those that wait are given up. If it is deployed again, it gets the messages from that Start on.
// id.Subscriber may also be a handler that a shared order has lost, or a topic that a subscription has lost.
//
// The broker is not changed while the group has other subscriptions. After the last one, see Removed.Queues
// and RemoveOptions.KeepQueue. After an error, call it again.
//
// It can fail with ErrInvalid, ErrNoSuchSubscription or ErrSubscriptionRuns.
func (o *Operator) RemoveSubscription(ctx context.Context, id SubscriptionID, opts RemoveOptions) (r Removal, err error) {
	if err := id.validate(); err != nil {
		return r, err
	}
	var p *removalPlan
	instances, err := o.instances.All(ctx)
	if err == nil {
		p, err = o.planRemoval(ctx, id, opts, instances)
	}
	if err == nil {
		r.Removed, err = o.describeRemoval(ctx, p, instances)
	}
	if err == nil && opts.DryRun {
		dry := &change{Operator: o, action: ActionGiveUp, result: &r.Result, checkpoint: func() {}}
		err = dry.giveUpAll(ctx, p, Bulk{DryRun: true, Most: MostCounted, Progress: opts.Progress})
		r.More = r.Done == MostCounted
	}
	if err != nil {
		return r, fmt.Errorf("operator: remove subscription %q of group %q: %w", id.Subscriber, id.Group, err)
	}
	if opts.DryRun {
		return r, nil
	}
	entry := AuditEntry{Action: ActionRemoveSubscription, Target: id.target(), Removed: &r.Removed}
	r.Result, err = o.auditedAs(ctx, entry, func(result *Result, checkpoint func()) error {
		c := &change{Operator: o, action: ActionGiveUp, result: result, checkpoint: checkpoint}
		defer c.awaitEffect(ctx)
		return c.remove(ctx, p, Bulk{Progress: opts.Progress})
	})
	return r, err
}

// remove carries out a plan.
func (c *change) remove(ctx context.Context, p *removalPlan, b Bulk) error {
	if !p.endsSubscription() { // afterwards, instances would end some of these rows uncounted
		if err := c.giveUpAll(ctx, p, b); err != nil {
			return err
		}
	}
	if err := c.undefine(ctx, p); err != nil {
		return err
	}
	if err := c.forgetRemoved(ctx, p); err != nil {
		return err
	}
	c.cfg.Wake()
	if !backoff.Sleep(ctx, groupdef.MaxAge) { // until no receiver begins to store such messages
		return ctx.Err()
	}
	if err := c.checkPlan(ctx, p); err != nil { // an instance that has started meanwhile keeps the messages
		return err
	}
	return c.giveUpAll(ctx, p, b)
}

func (c *change) giveUpAll(ctx context.Context, p *removalPlan, b Bulk) error {
	for _, s := range p.selections() {
		if c.isFull(b, 0) {
			break
		}
		c.only = s.only
		if err := c.batches(ctx, s.filter, b); err != nil {
			return err
		}
	}
	return nil
}

func (o *Operator) checkPlan(ctx context.Context, p *removalPlan) error {
	instances, err := o.instances.All(ctx)
	if err != nil {
		return err
	}
	return p.check(instances)
}

// undefine changes the stored definitions, and puts them into the plan.
func (o *Operator) undefine(ctx context.Context, p *removalPlan) error {
	for i, planned := range p.after {
		stored, err := groupdef.Update(ctx, o.store, planned.Version, planned.Name, func(g *groupdef.Group) error {
			if err := o.checkPlan(ctx, p); err != nil {
				return err
			}
			return groupdef.MarkRemoved(ctx, o.store, g, p.apply(g))
		})
		if err != nil {
			return err
		}
		p.after[i] = stored
	}
	return nil
}

// forgetRemoved deletes what operators have set for the subscription, and for its group if that has ended too.
func (o *Operator) forgetRemoved(ctx context.Context, p *removalPlan) error {
	var errs []error
	if p.endsSubscription() {
		errs = append(errs, o.subscriptionPauses().Delete(ctx, p.id.entryName()), o.workersChanges().Delete(ctx, p.id.entryName()))
	}
	if p.endsGroup() {
		errs = append(errs, o.pauses.Delete(ctx, p.id.Group))
	}
	for _, g := range p.after {
		if len(g.Subscriptions) == 0 {
			errs = append(errs, o.forgetGroup(ctx, g))
		}
	}
	return errors.Join(errs...)
}

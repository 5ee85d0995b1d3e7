package operator

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/capbus/gocap/internal/metadata/groupdef"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

// The subscription "order.paid" is named after its first topic, and a release has changed that topic to order.placed. An
// operator removes "order.paid" to end the lost topic. Giving up all rows of that subscriber would also give up those of
// order.placed, whose handler still runs.
//
// A name can stand for a subscription, a handler in a shared order, or a lost topic. So the removal is first applied to
// copies of the definitions. The former handlers that it ends there decide whether it is refused, and which rows it gives up.

// removalPlan is what the name in a call of RemoveSubscription stands for.
type removalPlan struct {
	id SubscriptionID
	// byName is set if it is the name of a subscription or handler that no instance has.
	byName bool
	// byTopic is set if it may also be a topic that another subscription has lost.
	byTopic bool
	// keepsQueue is RemoveOptions.KeepQueue.
	keepsQueue bool
	// after has the definitions that the removal changes, as they will be, and others has the rest.
	after, others []*groupdef.Group
}

// planRemoval writes nothing.
func (o *Operator) planRemoval(ctx context.Context, id SubscriptionID, opts RemoveOptions, instances []Instance) (*removalPlan, error) {
	d, err := o.readDefinitions(ctx)
	if err != nil {
		return nil, err
	}
	versions := d.of(id.Group)
	isDefined := slices.ContainsFunc(versions, func(g *groupdef.Group) bool { return g.Defines(id.Subscriber) })
	p := &removalPlan{id: id, byName: !anyHas(instances, id), keepsQueue: opts.KeepQueue}
	p.byTopic = !p.byName || !isDefined
	for _, g := range d.groups {
		if after := g.Clone(); g.Name == id.Group && len(p.apply(after)) > 0 {
			p.after = append(p.after, after)
		} else {
			p.others = append(p.others, g)
		}
	}
	if len(p.after) == 0 {
		return nil, p.refusal(d)
	}
	return p, p.check(instances)
}

// apply changes a definition, and returns the former handlers that the removal ends.
func (p *removalPlan) apply(g *groupdef.Group) []groupdef.Former {
	if p.byName {
		g.Remove(p.id.Subscriber)
	}
	if p.keepsQueue {
		g.Unneeded = nil
	}
	return p.ended(g)
}

func (p *removalPlan) ended(g *groupdef.Group) []groupdef.Former {
	return slices.DeleteFunc(slices.Clone(g.Former), func(f groupdef.Former) bool {
		hasName := f.Subscriber == p.id.Subscriber || f.Name == p.id.Subscriber
		isLostTopic := f.Topic == p.id.Subscriber && !g.Continues(f, f.Topic)
		ends := p.byName && hasName || p.byTopic && isLostTopic
		return !ends
	})
}

// refusal says why a name stands for nothing that can be removed.
func (p *removalPlan) refusal(d definitions) error {
	name := p.id.Subscriber
	var names []string
	for _, g := range d.of(p.id.Group) {
		for _, s := range g.Subscriptions {
			if p.byName && slices.Contains(s.Topics(), name) {
				return fmt.Errorf("%w; this is a topic of %q, which loses it within two minutes of a release that has the subscription without it", ErrNoSuchSubscription, s.Name)
			}
			names = append(names, s.Name)
		}
	}
	lost := d.lostTopics(p.id)
	switch {
	case p.byName:
		return fmt.Errorf("%w; it has %q", ErrNoSuchSubscription, distinctNames(names))
	case len(lost) > 0:
		return fmt.Errorf("%w; to end a topic that it has lost, give that in place of its name: %q", ErrSubscriptionRuns, lost)
	}
	return ErrSubscriptionRuns
}

// check returns ErrSubscriptionRuns if an instance has something that the removal ends.
func (p *removalPlan) check(instances []Instance) error {
	if p.byName && anyHas(instances, p.id) {
		return ErrSubscriptionRuns
	}
	for _, g := range p.after {
		for _, f := range p.ended(g) {
			hasTopic := slices.Contains(TopicsOf(instances, SubscriptionID{g.Name, f.Subscriber}), f.Topic)
			if hasTopic {
				return ErrSubscriptionRuns
			}
			if isMovingOut(g, f, instances) {
				return fmt.Errorf("%w; its handler %q runs in another subscription, to which its messages have yet to move", ErrSubscriptionRuns, f.Name)
			}
		}
	}
	return nil
}

// isMovingOut reports whether an instance has a former handler in another subscription, which still waits for its rows.
func isMovingOut(g *groupdef.Group, f groupdef.Former, instances []Instance) bool {
	if assigned := g.AssignedTo(f.Handler); assigned != nil && !slices.Contains(assigned.Arriving, f.Name) {
		return false
	}
	isIt := func(s Subscription) bool {
		return s.Group == g.Name && s.Name != f.Subscriber && f.Is(groupdef.Handler{Name: s.Handler, Topic: s.Topic})
	}
	return slices.ContainsFunc(instances, func(in Instance) bool { return slices.ContainsFunc(in.Subscriptions, isIt) })
}

// topics returns the patterns that the removal ends.
func (p *removalPlan) topics() (topics []string) {
	for _, g := range p.after {
		for _, f := range p.ended(g) {
			topics = append(topics, f.Topic)
		}
	}
	return distinctNames(topics)
}

// endsSubscription reports whether the name is that of a whole subscription.
func (p *removalPlan) endsSubscription() bool {
	had := func(f groupdef.Former) bool { return f.Subscriber == p.id.Subscriber }
	return p.byName && slices.ContainsFunc(p.after, func(g *groupdef.Group) bool { return slices.ContainsFunc(g.Former, had) })
}

// endsGroup reports whether no version of the group keeps a subscription.
func (p *removalPlan) endsGroup() bool {
	livesOn := func(g *groupdef.Group) bool { return g.Name == p.id.Group && len(g.Subscriptions) > 0 }
	return !slices.ContainsFunc(p.after, livesOn) && !slices.ContainsFunc(p.others, livesOn)
}

// selection is some of the rows that a removal gives up.
type selection struct {
	filter Filter
	only   func(*storage.Row) bool // nil for all that match
}

// selections returns the rows of the ended handlers. No row is in two of them.
func (p *removalPlan) selections() (list []selection) {
	group := Filter{Box: Received, Group: p.id.Group}
	whole := p.endsSubscription()
	if whole {
		own := group
		own.Subscriber = p.id.Subscriber
		list = append(list, selection{filter: own})
	}
	topics := p.topics()
	for i, topic := range topics {
		f := group
		if wildcard := strings.IndexAny(topic, "*#"); wildcard >= 0 {
			f.TopicPrefix = strings.TrimSuffix(topic[:wildcard], ".")
		} else {
			f.Topic = topic
		}
		list = append(list, selection{f, func(row *storage.Row) bool {
			first := slices.IndexFunc(topics, func(pattern string) bool { return transport.Match(pattern, row.Topic) })
			isOwn := whole && row.Subscriber == p.id.Subscriber
			return first == i && !isOwn && p.endsRow(row)
		}})
	}
	return list
}

// endsRow reports whether a row waits for an ended handler: in a shared order, set aside, or without a subscription.
func (p *removalPlan) endsRow(row *storage.Row) (ends bool) {
	for _, g := range p.after {
		last, lost := g.LastTaker(row.Topic)
		for _, f := range p.ended(g) {
			waitsForIt := f.HasHad(row.Subscriber, row.Topic) || row.Subscriber == "" && lost && last == f
			if waitsForIt && g.Continues(f, row.Topic) {
				return false
			}
			ends = ends || waitsForIt
		}
	}
	return ends
}

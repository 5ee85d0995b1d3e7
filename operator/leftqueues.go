package operator

import (
	"context"
	"slices"

	"github.com/capbus/gocap/internal/message/pattern"
	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/internal/metadata/groupdef"
)

// LeftQueue is the queue of a group that has no subscription left. It stays in the broker, and its messages are
// not given up: they run if the group returns.
type LeftQueue struct {
	// Name is the broker's name for it.
	Name string `json:"name"`
	// Delete has the commands that delete it, if the transport knows them.
	Delete []string `json:"delete,omitempty"`
	// KeepsFilling means that it gets new messages until it is deleted. Otherwise a running instance unbinds it within seconds.
	KeepsFilling bool `json:"keeps_filling,omitempty"`
	// Assumed means that no instance later than 0.13.0 has had the group. Name is then the group with its version,
	// which the transport may have changed, and the queue may keep filling.
	Assumed bool `json:"assumed,omitempty"`
}

// sourceOf returns the transport.Source.Group of a definition.
func sourceOf(g *groupdef.Group) string { return g.Name + "." + g.Version }

// describeRemoval returns what a plan removes, and what it leaves in the broker.
func (o *Operator) describeRemoval(ctx context.Context, p *removalPlan, instances []Instance) (Removed, error) {
	r := Removed{SubscriptionID: p.id, Topics: p.topics(), OnlyTopics: !p.endsSubscription()}
	for _, g := range p.after {
		if len(g.Subscriptions) > 0 || p.keepsQueue {
			continue
		}
		queue, err := metadata.FindGroupQueue(ctx, o.store, sourceOf(g))
		if err != nil {
			return r, err
		}
		if queue == nil || queue.Routing {
			r.Unbound = distinctNames(append(r.Unbound, p.untaken(g)...))
		}
		canUnbind := slices.ContainsFunc(instances, func(in Instance) bool { return in.Version == g.Version && len(in.Subscriptions) > 0 })
		switch {
		case queue == nil:
			r.Queues = append(r.Queues, LeftQueue{Name: sourceOf(g), KeepsFilling: !canUnbind, Assumed: true})
		case queue.Name != "":
			r.Queues = append(r.Queues, LeftQueue{Name: queue.Name, Delete: queue.Delete, KeepsFilling: !canUnbind || !queue.Unbinds})
		}
	}
	return r, nil
}

// untaken returns the patterns of an emptied group that no other group of its version covers.
func (p *removalPlan) untaken(g *groupdef.Group) (topics []string) {
	var taken []string
	for _, other := range p.others {
		if other.Version == g.Version {
			taken = append(taken, other.Topics()...)
		}
	}
	for _, f := range g.Former {
		isTaken := slices.ContainsFunc(taken, func(other string) bool { return pattern.Covers(other, f.Topic) })
		if !isTaken && f.Subscriber != metadata.ShardForwarder {
			topics = append(topics, f.Topic)
		}
	}
	return topics
}

// forgetGroup deletes what is known of an emptied group. If it returns after its queue was deleted, that is then no loss.
func (o *Operator) forgetGroup(ctx context.Context, g *groupdef.Group) error {
	queue, err := metadata.FindGroupQueue(ctx, o.store, sourceOf(g))
	if err == nil && queue != nil && queue.Declared != "" {
		err = o.store.DeleteEntry(ctx, metadata.DeclaredTopics, queue.Declared)
	}
	if err != nil {
		return err
	}
	return metadata.ForgetGroup(ctx, o.store, g.Version, g.Name)
}

package operator

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/capbus/gocap/internal/metadata/groupdef"
	"github.com/capbus/gocap/storage"
)

// ErrSubscriptionGone means that no handler would get a message that is queued again.
var ErrSubscriptionGone = errors.New("its subscription was removed, or no longer has its topic; deploy it again first")

// definitions are those of all groups in all versions, with what operators have removed from them.
type definitions struct {
	groups   []*groupdef.Group
	removals groupdef.Removals
}

func (o *Operator) readDefinitions(ctx context.Context) (d definitions, err error) {
	if d.groups, err = groupdef.All(ctx, o.store); err != nil {
		return d, fmt.Errorf("definitions of groups: %w", err)
	}
	if slices.ContainsFunc(d.groups, func(g *groupdef.Group) bool { return len(g.Former) > 0 }) {
		d.removals, err = groupdef.ReadRemovals(ctx, o.store)
	}
	return d, err
}

// of returns the versions of a group.
func (d definitions) of(group string) (versions []*groupdef.Group) {
	for _, g := range d.groups {
		if g.Name == group {
			versions = append(versions, g)
		}
	}
	return versions
}

// drops reports whether an operator has removed a topic or pattern from a group, and no version has it again.
func (d definitions) drops(group, topic string) (removed bool) {
	for _, g := range d.of(group) {
		if g.Takes(topic) {
			return false
		}
		removed = removed || d.removals.Drops(g, topic)
	}
	return removed
}

// lostTopics returns those that a remaining subscription has had, that no other has, and that no operator has removed.
func (d definitions) lostTopics(id SubscriptionID) (topics []string) {
	for _, g := range d.of(id.Group) {
		for _, f := range g.Former {
			isLost := f.Subscriber == id.Subscriber && g.Defines(f.Subscriber) && !g.Continues(f, f.Topic)
			if isLost && !g.HasTopic(f.Topic) && !d.removals.Has(g, f) {
				topics = append(topics, f.Topic)
			}
		}
	}
	return distinctNames(topics)
}

// isGone reports whether the handler of an inbox row has been removed, and has not returned. 0.13.0 has left no
// marks, so there it shows in the row's having been given up.
func (d definitions) isGone(row *storage.Row) bool {
	return d.lacksHandler(subscriptionOf(row), row.Topic, givenUp(row))
}

func (d definitions) lacksHandler(id SubscriptionID, topic string, wasGivenUp bool) bool {
	if id.Subscriber == "" {
		return d.drops(id.Group, topic)
	}
	versions := d.of(id.Group)
	gone := false
	for _, g := range versions {
		for _, f := range g.Former {
			if !f.HasHad(id.Subscriber, topic) {
				continue
			}
			if slices.ContainsFunc(versions, func(other *groupdef.Group) bool { return other.Continues(f, topic) }) {
				return false
			}
			gone = gone || wasGivenUp || d.removals.Has(g, f)
		}
	}
	return gone
}

// MarkSubscriptionGone sets SubscriptionGone in messages of this service. It sets it in none if the definitions of the
// groups cannot be read, because the messages are of use without it.
func (o *Operator) MarkSubscriptionGone(ctx context.Context, messages ...*Message) {
	hasFailed := func(m *Message) bool { return m.Box == Received.String() && m.State == Failed }
	if !slices.ContainsFunc(messages, hasFailed) {
		return
	}
	defined, err := o.readDefinitions(ctx)
	for _, m := range messages {
		m.SubscriptionGone = err == nil && hasFailed(m) && defined.lacksHandler(SubscriptionID{m.Group, m.Subscriber}, m.Topic, m.GivenUp)
	}
}

// readGone prepares a change for refusing the rows whose handlers are gone.
func (c *change) readGone(ctx context.Context, box Box) (err error) {
	if box == Received && c.action.onRow() == storage.Requeue && c.action != ActionRunNow {
		c.defined, err = c.readDefinitions(ctx)
	}
	return err
}

// withoutGone refuses those of some rows whose handlers are gone, and returns the others.
func (c *change) withoutGone(ctx context.Context, ids []storage.ID) ([]storage.ID, error) {
	if !slices.ContainsFunc(c.defined.groups, func(g *groupdef.Group) bool { return len(g.Former) > 0 }) {
		return ids, nil
	}
	l, err := c.store.List(ctx, Filter{Box: Received, IDs: ids}, storage.Page{Limit: storage.MaxPage})
	var gone []storage.ID
	for _, row := range l.Rows {
		if c.refusal(row) == nil && c.defined.isGone(row) {
			c.leave(row.ID, ErrSubscriptionGone)
			gone = append(gone, row.ID)
		}
	}
	return without(ids, gone), err
}

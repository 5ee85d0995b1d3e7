package consumer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/capbus/gocap/transport"
)

// An in-process queue has only the groups and topics of its own process. For the others of the definitions, the
// sending instance stores the rows itself.

// StoreForAbsent stores messages of one topic in each defined group that takes the topic, except those to whose
// queues the transport delivers them. It reports whether there was such a group, or one that drops the topic.
// Such a group lives on after a removal, and a broker would still route the topic to it.
func (c *Consumer) StoreForAbsent(ctx context.Context, msgs []*transport.Message, queues []string) (stored bool, _ error) {
	definitions, err := c.definitions.Current(ctx)
	if err != nil {
		return false, err
	}
	topic := msgs[0].Topic
	for name, d := range definitions {
		stored = stored || len(d.Subscriptions) > 0 && c.definitions.Drops(name, topic)
		if slices.Contains(queues, QueueName(name, c.cfg.Version)) || !d.Takes(topic) {
			continue
		}
		if err := c.visit(name).storeSent(ctx, msgs); err != nil {
			return false, fmt.Errorf("store in the inbox of group %s: %w", name, err)
		}
		stored = true
	}
	return stored, nil
}

// visit returns one of this instance's groups, or else a group without subscriptions that never runs.
func (c *Consumer) visit(name string) *group {
	if g := c.group(name); g != nil {
		return g
	}
	visited, ok := c.visited.Load(name)
	if !ok {
		g := newGroup(c, name, QueueName(name, c.cfg.Version))
		g.rollout = c.rollout.Visit(name, g.traits, g.identity, rolloutHost{g})
		visited, _ = c.visited.LoadOrStore(name, g)
	}
	g, _ := visited.(*group)
	return g
}

// storeSent treats messages as if the transport had delivered them.
func (g *group) storeSent(ctx context.Context, msgs []*transport.Message) error {
	batch := make([]transport.Delivery, len(msgs))
	acked := 0
	for i, m := range msgs {
		batch[i] = sentMessage{m.Clone(), &acked}
	}
	for len(batch) > 0 {
		recs, aliases, n := g.records(batch)
		g.store(ctx, ctx, batch[:n], recs, aliases)
		batch = batch[n:]
		if acked < len(msgs)-len(batch) {
			return cmp.Or(context.Cause(ctx), errNotStored)
		}
	}
	return nil
}

var errNotStored = errors.New("a message was not stored; the log has the reason")

// sentMessage is a transport.Delivery that counts acknowledgements.
type sentMessage struct {
	message *transport.Message
	acked   *int
}

func (s sentMessage) Message() *transport.Message { return s.message }
func (sentMessage) Nack(time.Duration) error      { return nil }

func (s sentMessage) Ack() error {
	*s.acked++
	return nil
}

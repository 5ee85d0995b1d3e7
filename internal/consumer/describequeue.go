package consumer

import (
	"context"
	"log/slog"
	"slices"

	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/transport"
)

// describeQueues stores what an operator has to know after removing the last subscription of a group.
func (c *Consumer) describeQueues(ctx context.Context, srcs []transport.Source) {
	ctx, cancel := context.WithTimeout(ctx, engine.StatementTimeout)
	defer cancel()
	for _, src := range srcs {
		if err := metadata.PutGroupQueue(ctx, c.cfg.Storage, src.Group, c.describeQueue(src)); err != nil {
			c.cfg.Log.Warn(ctx, "queue not described, so the removal of its group may not name it", src.Group, slog.String("queue", src.Group), slog.Any("err", err))
		}
	}
}

func (c *Consumer) describeQueue(src transport.Source) metadata.GroupQueue {
	routing := c.cfg.Transport.Traits().Routing
	if !c.hasLastingQueues() {
		return metadata.GroupQueue{Routing: routing}
	}
	for name, d := range c.definitions.Latest() {
		if QueueName(name, c.cfg.Version) == src.Group { // the queue also has the topics of other roles and releases
			src.Topics = slices.Compact(slices.Sorted(slices.Values(slices.Concat(src.Topics, d.AllTopics()))))
		}
	}
	_, unbinds := transport.As[transport.Unbinder](c.cfg.Transport)
	described := transport.QueueDescription{Name: src.Group, Unbinds: unbinds}
	if describer, ok := transport.As[transport.QueueDescriber](c.cfg.Transport); ok {
		described = describer.DescribeQueue(src)
	}
	return metadata.GroupQueue{
		Name: described.Name, Delete: described.Delete, Unbinds: described.Unbinds, Routing: routing,
		Declared: c.queueNote(metadata.DeclaredTopics, src).Name(),
	}
}

package consumer

import (
	"context"
	"encoding/json"
	"log/slog"
	"slices"

	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/transport"
)

// The database remembers the queues of a service, so that a new process can tell a lost queue from its first start.

// RecallQueues gives the sources what earlier processes have stored about them. It is called before Sources and Run.
func (c *Consumer) RecallQueues(ctx context.Context) {
	if !c.hasLastingQueues() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, engine.StatementTimeout)
	defer cancel()
	for _, g := range c.groups {
		g.source.Positions = c.queueNote(metadata.QueuePositions, g.source)
		g.source.KeepsIDsFor = min(c.cfg.KeepDone, c.cfg.KeepWhole)
		stored, err := c.queueNote(metadata.DeclaredTopics, g.source).Read(ctx)
		if len(stored) > 0 {
			err = json.Unmarshal(stored, &g.source.Declared)
		}
		if err != nil {
			c.cfg.Log.Warn(ctx, "cannot check whether the group's queue was lost before this start", g.name, slog.String("group", g.name), slog.Any("err", err))
		}
	}
}

// RememberQueues is called once the broker has the queues of the sources.
func (c *Consumer) RememberQueues(ctx context.Context, srcs []transport.Source) {
	c.describeQueues(ctx, srcs)
	if !c.hasLastingQueues() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, engine.StatementTimeout)
	defer cancel()
	for _, src := range srcs {
		if slices.Equal(src.Declared, src.Topics) {
			continue
		}
		topics, _ := json.Marshal(src.Topics) // strings cannot fail
		if err := c.queueNote(metadata.DeclaredTopics, src).Write(ctx, topics); err != nil {
			c.cfg.Log.Warn(ctx, "queue not recorded, so the next start may not notice its loss", src.Group, slog.String("queue", src.Group), slog.Any("err", err))
		}
	}
}

func (c *Consumer) hasLastingQueues() bool {
	traits := c.cfg.Transport.Traits()
	return traits.LocalQueue == "" && !traits.NoQueue
}

func (c *Consumer) queueNote(kind string, src transport.Source) metadata.QueueNote {
	note := metadata.QueueNote{Store: c.cfg.Storage, Kind: kind, Destination: c.cfg.Transport.Traits().Destination, Queue: src.Group}
	if locator, ok := transport.As[transport.Locator](c.cfg.Transport); ok {
		note.Queue += "\x00" + locator.Locate(src.Group)
	}
	return note
}

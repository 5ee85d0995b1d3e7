package consumer

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/capbus/gocap/internal/consumer/election"
)

// elect implements transport.Source.Elect.
func (g *group) elect(ctx context.Context, queue string, receive func(context.Context) error) error {
	cfg := &g.c.cfg
	stage := cfg.Renewer.Progress().Stage("electing the receiver of group " + g.name)
	return election.Election{
		Store: g.c.store.metadata, Name: queue, Lease: cfg.Renewer.Lease(),
		Report: func(ctx context.Context, err error, next time.Duration) {
			stage.Record(err, next)
			if err != nil {
				cfg.Log.Warn(ctx, "electing the receiver of an ordered group failed; retrying", g.name, slog.String("group", g.name), slog.Any("err", err))
			}
		},
	}.Run(ctx, receive)
}

// ReceiverWait is a receiver's wait for the consumers of another program to stop.
type ReceiverWait struct {
	Group, Reason string
	Since         time.Time
}

// beginWait implements transport.Source.Waiting.
func (g *group) beginWait(reason string) (done func()) {
	g.c.cfg.Log.Log.Info("an ordered group waits for other consumers to stop", slog.String("group", g.name), slog.String("reason", reason))
	wait := &ReceiverWait{Group: g.name, Reason: reason, Since: time.Now()}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.receivers.waiting = append(g.receivers.waiting, wait)
	return func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		g.receivers.waiting = slices.DeleteFunc(g.receivers.waiting, func(w *ReceiverWait) bool { return w == wait })
	}
}

// ReceiverWaits returns the current waits of all groups.
func (c *Consumer) ReceiverWaits() (waits []ReceiverWait) {
	for _, g := range c.groups {
		g.mu.Lock()
		for _, w := range g.receivers.waiting {
			waits = append(waits, *w)
		}
		g.mu.Unlock()
	}
	return waits
}

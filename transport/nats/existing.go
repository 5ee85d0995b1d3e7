package nats

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

var errStillRead = errors.New("the group receives once every instance that reads through it has stopped")

// predecessor returns the group's consumer of Config.Consumers, or nil if it does not exist.
func (g *group) predecessor(ctx context.Context) (*jetstream.ConsumerInfo, error) {
	name, info := g.cfg.Consumers[g.name], new(jetstream.ConsumerInfo)
	err := request(ctx, g.js, "CONSUMER.INFO."+g.cfg.Stream+"."+name, nil, info)
	if hasCode(err, jetstream.JSErrCodeConsumerNotFound) {
		return nil, nil
	} else if err != nil {
		return nil, fmt.Errorf("consumer %s: %w", name, err)
	}
	return info, nil
}

// inUse reports whether a client reads through a consumer. One that is busy has no pull request
// waiting, so recent activity counts too.
func (g *group) inUse(c *jetstream.ConsumerInfo) bool {
	quiet := g.cfg.AckWait
	if c.NumAckPending > 0 {
		quiet = max(quiet, c.Config.AckWait)
	}
	recent := func(at *time.Time) bool { return at != nil && c.TimeStamp.Sub(*at) < quiet }
	return c.PushBound || c.NumWaiting > 0 || recent(c.Delivered.Last) || recent(c.AckFloor.Last)
}

// stoppedPredecessor returns the consumer at whose position a new group continues. A stream
// without messages needs none.
func (g *group) stoppedPredecessor(ctx context.Context, stream *jetstream.StreamInfo, patterns []string) ([]*jetstream.ConsumerInfo, error) {
	c, err := g.predecessor(ctx)
	if c != nil {
		err = g.checkSameSubjects(ctx, c, patterns)
	}
	switch {
	case err != nil || c == nil && stream.State.Msgs == 0:
		return nil, err
	case c == nil:
		return nil, setupError{fmt.Errorf("consumer %s of Config.Consumers does not exist, so the group would handle the old messages of stream %s; "+
			"correct the name, or create the consumer at the sequence to start from", g.cfg.Consumers[g.name], g.cfg.Stream)}
	case g.inUse(c):
		return nil, setupError{fmt.Errorf("consumer %s is in use: %w", c.Name, errStillRead)}
	case checkNotStuck(c) != nil:
		return nil, setupError{fmt.Errorf("consumer %s has long gone past a message after sequence %d without acknowledging it, so all later ones would run again; "+
			"handle that message and delete it", c.Name, c.AckFloor.Stream)}
	case c.NumAckPending > 0:
		g.cfg.Logger.WarnContext(ctx, "the replaced consumer has unacknowledged messages; the group handles all that follow the first of them",
			slog.String("consumer", c.Name), slog.Uint64("acked", c.AckFloor.Stream), slog.Uint64("delivered", c.Delivered.Stream))
	}
	return []*jetstream.ConsumerInfo{c}, nil
}

// checkSameSubjects refuses stored messages for which the consumer has no position. Many services have
// a consumer for each subject, and have handled them through another.
func (g *group) checkSameSubjects(ctx context.Context, c *jetstream.ConsumerInfo, patterns []string) error {
	read := filtersOf(c)
	for _, filter := range uncovered(read, g.filters(patterns...)) {
		query, err := json.Marshal(map[string]string{"subjects_filter": filter})
		if err != nil {
			return err
		}
		var info jetstream.StreamInfo
		if err := request(ctx, g.js, "STREAM.INFO."+g.cfg.Stream, query, &info); err != nil {
			return err
		}
		for subject := range info.State.Subjects {
			if !overlapsAny(read, subject) {
				return setupError{fmt.Errorf("consumer %s of Config.Consumers does not read %s, so the group would handle its old messages; "+
					"use a group for each consumer, and add new topics after the move", c.Name, subject)}
			}
		}
	}
	return nil
}

// predecessorIsBack reports whether the consumer that the group has replaced is read again.
func (g *group) predecessorIsBack(ctx context.Context) (bool, error) {
	if g.cfg.Consumers[g.name] == "" {
		return false, nil
	}
	c, err := g.predecessor(ctx)
	return c != nil && g.inUse(c), err
}

package nats

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/capbus/gocap/internal/util/backoff"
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

// A consumer must look unused for unusedFor, at each unusedInterval. An idle client has no request waiting between two pulls.
const (
	unusedFor      = 2 * time.Second
	unusedInterval = 100 * time.Millisecond
)

// watchedPredecessor is predecessor, but returns a consumer that is not in use only after it has stayed so.
func (g *group) watchedPredecessor(ctx context.Context) (*jetstream.ConsumerInfo, error) {
	for began := time.Now(); ; {
		c, err := g.predecessor(ctx)
		if c == nil || g.inUse(c) || time.Since(began) >= unusedFor {
			return c, err
		}
		if !backoff.Sleep(ctx, unusedInterval) {
			return nil, ctx.Err()
		}
	}
}

// stoppedPredecessor returns the consumer at whose position a new group continues. A stream
// without messages needs none.
func (g *group) stoppedPredecessor(ctx context.Context, stream *jetstream.StreamInfo, patterns []string) ([]*jetstream.ConsumerInfo, error) {
	c, err := g.watchedPredecessor(ctx)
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
	case c.NumAckPending > 0:
		if err := correctFloor(c, stream.State); err != nil {
			return nil, setupError{err}
		}
		if err := g.checkNoRefusedMessage(ctx, c); err != nil {
			return nil, err
		}
		g.cfg.Logger.WarnContext(ctx, "the replaced consumer has unacknowledged messages; the group handles all that follow the first of them",
			slog.String("consumer", c.Name), slog.Uint64("acked", c.AckFloor.Stream), slog.Uint64("delivered", c.Delivered.Stream))
	}
	return []*jetstream.ConsumerInfo{c}, nil
}

// checkNoRefusedMessage refuses a consumer that has acknowledged messages after a redelivered one that is
// still pending. The server does not say which those are, so the group would handle them again.
func (g *group) checkNoRefusedMessage(ctx context.Context, c *jetstream.ConsumerInfo) error {
	if c.NumRedelivered == 0 {
		return nil
	}
	if acked, err := g.mayHaveAckedAboveFloor(ctx, c); err != nil || !acked {
		return err
	}
	return setupError{fmt.Errorf("consumer %s of Config.Consumers has gone past a redelivered message without acknowledging it, "+
		"so its messages from sequence %d on would run again; let the old release acknowledge or terminate the pending messages (%d), "+
		"or handle them by hand and create the consumer again at sequence %d", c.Name, c.AckFloor.Stream+1, c.NumAckPending, c.Delivered.Stream+1)}
}

// maxCounted limits the requests of mayHaveAckedAboveFloor.
const maxCounted = 100

// mayHaveAckedAboveFloor reports whether a consumer has delivered more messages above its acknowledgement floor
// than are pending. Sequences include other subjects, so it counts the messages. If it cannot, it reports true.
func (g *group) mayHaveAckedAboveFloor(ctx context.Context, c *jetstream.ConsumerInfo) (bool, error) {
	if c.Delivered.Stream <= c.AckFloor.Stream+uint64(c.NumAckPending) { //nolint:gosec // a count
		return false, nil
	}
	get := "STREAM.MSG.GET." + g.cfg.Stream
	if c.NumAckPending > maxCounted || isDenied(checkPermission(ctx, g.js.Conn(), jetstream.DefaultAPIPrefix+get)) {
		return true, nil
	}
	delivered := 0
	for _, filter := range filtersOf(c) {
		for after := c.AckFloor.Stream; delivered <= c.NumAckPending; delivered++ {
			var next struct{ Message struct{ Seq uint64 } }
			err := request(ctx, g.js, get, fmt.Appendf(nil, `{"seq":%d,"next_by_subj":%q}`, after+1, filter), &next)
			if hasCode(err, jetstream.JSErrCodeMessageNotFound) || next.Message.Seq > c.Delivered.Stream {
				break
			}
			if err != nil {
				return false, err
			}
			after = next.Message.Seq
		}
	}
	return delivered > c.NumAckPending, nil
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

package nats

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/capbus/gocap/transport/internal/broker"
)

// As with a stream, the server frees a deleted consumer's name before it removes its directory. A consumer that is
// created in between takes the old one's position, and refuses every update. So an instance that has not
// deleted it waits for recreateDelay. A new group needs noDelay, and so does a deletion under the group's lease.
const noDelay time.Duration = 0

// isOutdated reports whether a consumer belongs to an earlier pass.
func (g *group) isOutdated(saved groupState, consumer jetstream.ConsumerConfig) bool {
	current, _ := g.position(saved)
	return passOf(consumer).Number < current.Number
}

// enterPassOf reads what to skip in a consumer's pass, if another instance has begun that since the last checkpoint.
func (g *group) enterPassOf(ctx context.Context, consumer jetstream.ConsumerConfig) error {
	if passOf(consumer).Number <= g.latest.Load().Pass.Number {
		return nil
	}
	return g.checkpoint(ctx)
}

// errNeedsPass asks for another checkpoint, which begins a pass.
var errNeedsPass = errors.New("the consumer does not read all topics of the group")

// isRival reports whether another instance has created a consumer without knowing of this one's pass, which a full
// server has not saved. That consumer may start after the stored messages of the topics that it lacks.
func (g *group) isRival(saved groupState, consumer jetstream.ConsumerConfig) bool {
	latest := g.latest.Load()
	known := broker.Union(saved.Patterns, unsavedPatterns(consumer))
	return latest.Pass.Number > saved.Pass.Number && len(without(g.remembered(latest, &saved), known)) > 0
}

// covers reports whether a consumer has the group's pass and filters, and other instances can read all patterns.
func (g *group) covers(saved groupState, consumer jetstream.ConsumerConfig) bool {
	all := g.allPatterns(saved, consumer)
	readable := broker.Union(saved.Patterns, unsavedPatterns(consumer))
	return !g.isOutdated(saved, consumer) && len(all) == len(readable) && slices.Equal(consumer.FilterSubjects, limitFilters(g.filters(all...)))
}

// lookUp reads the consumer.
func (g *group) lookUp(ctx context.Context) (jetstream.Consumer, error) {
	return askUntilAnswered(ctx, func(ctx context.Context) (jetstream.Consumer, error) {
		return g.js.Consumer(ctx, g.cfg.Stream, g.durable)
	})
}

var errUnanswered = errors.New("the server has not answered a change of the consumer")

// awaitChange waits a limited time for the answer to a change of the consumer. A cluster gives none for the deletion of a
// consumer without a leader, or the creation of one that is deleted meanwhile. The time doubles, because the link may be slow.
func awaitChange(ctx context.Context, wait *time.Duration, change func(context.Context) error) error {
	limited, cancel := context.WithTimeout(ctx, *wait)
	defer cancel()
	err := change(limited)
	if errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil {
		*wait *= 2
		return errUnanswered
	}
	return err
}

// ensureConsumer makes the consumer agree with the group's state, and reads both again after every write. An update
// only removes filters, or changes the settings. It creates a consumer only after that has been missing for delay.
func (g *group) ensureConsumer(ctx context.Context, delay time.Duration) (*jetstream.ConsumerInfo, error) {
	const maxFailures = 3 // a write fails if another instance has just created or deleted the consumer
	var missingSince time.Time
	wait := time.Second
	for written, failures := false, 0; ; {
		consumer, err := g.lookUp(ctx)
		exists := err == nil
		if !exists && !errors.Is(err, jetstream.ErrConsumerNotFound) {
			return nil, err
		}
		// The state is read second, so that it has the patterns of all the consumer's filters.
		state, _, err := load[groupState](ctx, g.bucket, keyGroup+g.durable)
		if err != nil {
			return nil, err
		}
		current, acked := g.position(state)
		cfg := jetstream.ConsumerConfig{
			Durable: g.durable, Description: g.name, AckPolicy: jetstream.AckExplicitPolicy, MaxAckPending: -1, MaxWaiting: current.maxWaiting(),
			DeliverPolicy: jetstream.DeliverByStartSequencePolicy, OptStartSeq: acked + 1, Metadata: current.metadata(state.Pass),
		}
		if exists {
			delay = recreateDelay
			missingSince = time.Time{}
		} else if missingSince.IsZero() {
			missingSince = time.Now()
		}
		if !exists && time.Since(missingSince) < delay {
			if err := broker.Sleep(ctx, createDelay); err != nil {
				return nil, err
			}
			continue
		}
		if exists && g.isOutdated(state, consumer.CachedInfo().Config) {
			err := awaitChange(ctx, &wait, func(ctx context.Context) error { return g.js.DeleteConsumer(ctx, g.cfg.Stream, g.durable) })
			if err == nil {
				delay = createDelay // the files are gone, unless the server has confirmed a simultaneous second deletion early
			} else if !errors.Is(err, jetstream.ErrConsumerNotFound) && !errors.Is(err, errUnanswered) {
				return nil, err
			}
			continue
		}
		if exists {
			cfg = consumer.CachedInfo().Config
		}
		patterns := g.allPatterns(state, cfg)
		if exists && (g.isRival(state, cfg) || len(g.unread(filtersOf(consumer.CachedInfo()), patterns)) > 0) {
			return nil, errNeedsPass
		}
		if exists && g.covers(state, cfg) && (written || cfg.AckWait == g.cfg.AckWait) {
			return consumer.CachedInfo(), g.enterPassOf(ctx, cfg)
		}
		if len(patterns) > len(state.Patterns) {
			setUnsavedPatterns(&cfg, patterns)
		}
		cfg.FilterSubject = ""
		cfg.FilterSubjects = limitFilters(g.filters(patterns...))
		cfg.AckWait = g.cfg.AckWait
		write := g.js.CreateConsumer // an update could give this pass to another instance's outdated consumer
		if exists {
			write = g.js.UpdateConsumer
		}
		err = awaitChange(ctx, &wait, func(ctx context.Context) error {
			_, err := write(ctx, g.cfg.Stream, cfg)
			return err
		})
		if errors.Is(err, errUnanswered) {
			continue
		}
		if err == nil {
			written = true
			continue
		}
		failures++
		if failures == maxFailures {
			return nil, fmt.Errorf("consumer %s: %w", g.durable, err)
		}
	}
}

package nats

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// ErrNoGroup is returned by Unbind for a group that has no recorded subscriptions.
var ErrNoGroup = errors.New("the group has no recorded subscriptions; its name includes the version, as in billing.v1")

// Unbind removes topics from a group, whose receivers then skip their messages. Starting a bus only
// adds topics, so call it after the last instance with such a subscription has stopped; a running one
// adds the topic again. The group is the full name ("billing.v1"), and each topic is the pattern of
// a subscription. An unknown topic is ignored, and an unknown group returns ErrNoGroup. It refuses
// to remove the group's last topic in a stream. A topic that is added again gets the stored messages that
// the group has missed, as in Declare.
func (t *Transport) Unbind(ctx context.Context, group string, topics ...string) error {
	ctx, cancel := context.WithTimeout(ctx, broker.Timeout)
	defer cancel()
	return broker.InVersionOf(group, ErrNoGroup, func(version string) error {
		sources, err := t.ForVersion(version).(*Transport).split(transport.Source{Group: group, Topics: topics})
		for part, src := range sources {
			if err := part.connected(ctx, func(ctx context.Context, js jetstream.JetStream) error { return part.unbind(ctx, js, src) }); err != nil {
				return err
			}
		}
		return err
	})
}

func (t *Transport) unbind(ctx context.Context, js jetstream.JetStream, src transport.Source) error {
	stream, err := js.Stream(ctx, t.cfg.Stream)
	if errors.Is(err, jetstream.ErrStreamNotFound) {
		return setupError{ErrNoGroup}
	} else if err != nil {
		return err
	}
	g, err := t.openGroup(ctx, js, stream, src.Group)
	if err != nil {
		return err
	}
	isRemoved := func(pattern string) bool { return slices.Contains(src.Topics, pattern) }
	return update(ctx, g.bucket, keyGroup+g.durable, func(state *groupState) error {
		if len(state.Patterns) == 0 {
			return setupError{ErrNoGroup}
		}
		if _, _, err := g.advance(ctx, state, nil, 0); err != nil {
			return err
		}
		info, err := stream.Info(ctx)
		if err != nil {
			return err
		}
		state.Pass.markHandled(state.Patterns, state.Acked, info.State) // in case a topic is added again
		state.Patterns = slices.DeleteFunc(state.Patterns, isRemoved)
		if len(state.Patterns) == 0 { // a consumer without a filter gets every subject
			return setupError{fmt.Errorf("group %s would have no topic left in stream %s; remove the group instead, see docs/nats.md#layout", g.name, t.cfg.Stream)}
		}
		state.Unbound = rand.Text()
		return g.removeUnsaved(ctx, isRemoved)
	})
}

// removeUnsaved removes patterns from the consumer's metadata, from where a checkpoint would restore them.
func (g *group) removeUnsaved(ctx context.Context, isRemoved func(pattern string) bool) error {
	consumer, err := g.js.Consumer(ctx, g.cfg.Stream, g.durable)
	if errors.Is(err, jetstream.ErrConsumerNotFound) {
		return nil
	} else if err != nil {
		return err
	}
	cfg := consumer.CachedInfo().Config
	patterns := unsavedPatterns(cfg)
	if !slices.ContainsFunc(patterns, isRemoved) {
		return nil
	}
	setUnsavedPatterns(&cfg, slices.DeleteFunc(patterns, isRemoved))
	_, err = g.js.UpdateConsumer(ctx, g.cfg.Stream, cfg)
	return err
}

// remembered returns the patterns that this instance adds to a saved state, which may have lost them.
func (g *group) remembered(latest, saved *groupState) []string {
	if len(latest.Patterns) > 0 && saved.Unbound != "" && saved.Unbound != latest.Unbound {
		return g.own
	}
	return latest.Patterns
}

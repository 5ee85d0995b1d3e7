package nats

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// Prefixes of the keys in a stream's bucket.
const (
	keyGroup   = "group."   // a groupState
	keyLease   = "lease."   // the id of an ordered group's active receiver
	keyTrimmed = "trimmed." // the highest sequence that trim may have deleted
)

// groupState is what the instances of a group share. It outlives the consumer.
type groupState struct {
	Patterns []string `json:"patterns"`
	StreamID string   `json:"stream_id"`
	// Acked is a sequence up to which all the group's messages are acknowledged.
	Acked uint64 `json:"acked"`
	// Checked is a sequence up to which a deletion is no loss, or has been reported.
	Checked uint64 `json:"checked"`
}

// group gives access to a group's consumer and state.
type group struct {
	*Transport

	name, durable string
	js            jetstream.JetStream
	bucket        jetstream.KeyValue
}

// Declare implements transport.Declarer. A new group starts at the oldest message.
func (t *Transport) Declare(ctx context.Context, src transport.Source) error {
	return t.connected(ctx, func(ctx context.Context, js jetstream.JetStream) error {
		_, _, err := t.declare(ctx, js, src)
		return err
	})
}

func (t *Transport) declare(ctx context.Context, js jetstream.JetStream, src transport.Source) (*group, jetstream.Consumer, error) {
	if err := broker.CheckSource(src); err != nil {
		return nil, nil, setupError{err}
	}
	ctx, cancel := context.WithTimeout(ctx, broker.Timeout)
	defer cancel()
	stream, err := t.ensureStream(ctx, js)
	if err != nil {
		return nil, nil, err
	}
	if err := t.checkStream(stream.CachedInfo().Config, src); err != nil {
		return nil, nil, setupError{err}
	}
	g, err := t.openGroup(ctx, js, src.Group)
	if err != nil {
		return nil, nil, err
	}
	if err := g.checkpoint(ctx, src.Topics...); err != nil {
		return nil, nil, err
	}
	t.groups.Store(src.Group, true)
	consumer, err := g.ensureConsumer(ctx)
	return g, consumer, err
}

// checkStream returns an error if an existing stream cannot serve a source.
func (t *Transport) checkStream(cfg jetstream.StreamConfig, src transport.Source) error {
	if cfg.Retention != jetstream.LimitsPolicy {
		return fmt.Errorf("stream %s has %s retention; Limits is needed", cfg.Name, cfg.Retention)
	}
	for _, pattern := range src.Topics {
		filters := t.filters(pattern)
		captured := slices.ContainsFunc(cfg.Subjects, func(subject string) bool { return overlapsAny(filters, subject) })
		if !captured && cfg.Mirror == nil && len(cfg.Sources) == 0 {
			return fmt.Errorf("stream %s has the subjects %q, which do not include %q; see Config.Subjects", cfg.Name, cfg.Subjects, filters)
		}
	}
	return nil
}

func (t *Transport) openGroup(ctx context.Context, js jetstream.JetStream, name string) (*group, error) {
	cfg := jetstream.KeyValueConfig{Bucket: t.cfg.Stream + "_groups", Replicas: t.cfg.Replicas}
	bucket, err := js.KeyValue(ctx, cfg.Bucket)
	if errors.Is(err, jetstream.ErrBucketNotFound) {
		if bucket, err = js.CreateKeyValue(ctx, cfg); hasCode(err, codeSubjectOverlap, jetstream.JSErrCodeStreamNameInUse) {
			bucket, err = js.KeyValue(ctx, cfg.Bucket) // another instance was first
		}
	}
	if err != nil {
		return nil, fmt.Errorf("bucket %s: %w", cfg.Bucket, err)
	}
	return &group{Transport: t, name: name, durable: consumerName(name), js: js, bucket: bucket}, nil
}

func (g *group) patterns(ctx context.Context) ([]string, error) {
	state, _, err := load[groupState](ctx, g.bucket, keyGroup+g.durable)
	return state.Patterns, err
}

// ensureConsumer makes the consumer agree with the group's state. Consumers have no
// conditional update, so it reads both again after every write.
func (g *group) ensureConsumer(ctx context.Context) (jetstream.Consumer, error) {
	const maxFailures = 3 // a write fails if another instance has just created or deleted the consumer
	for written, failures := false, 0; ; {
		state, _, err := load[groupState](ctx, g.bucket, keyGroup+g.durable)
		if err != nil {
			return nil, err
		}
		if len(state.Patterns) == 0 {
			return nil, fmt.Errorf("the state of group %s is missing", g.name)
		}
		filters := g.filters(state.Patterns...)
		cfg := jetstream.ConsumerConfig{
			Durable: g.durable, Description: g.name, AckPolicy: jetstream.AckExplicitPolicy, MaxAckPending: -1,
			DeliverPolicy: jetstream.DeliverByStartSequencePolicy, OptStartSeq: state.Acked + 1,
		}
		consumer, err := g.js.Consumer(ctx, g.cfg.Stream, g.durable)
		if err == nil {
			cfg = consumer.CachedInfo().Config
			if slices.Equal(cfg.FilterSubjects, filters) && (written || cfg.AckWait == g.cfg.AckWait) {
				return consumer, nil
			}
		} else if !errors.Is(err, jetstream.ErrConsumerNotFound) {
			return nil, err
		}
		cfg.FilterSubject, cfg.FilterSubjects, cfg.AckWait = "", filters, g.cfg.AckWait
		if _, err := g.js.CreateOrUpdateConsumer(ctx, g.cfg.Stream, cfg); err == nil {
			written = true
		} else if failures++; failures == maxFailures {
			return nil, fmt.Errorf("consumer %s: %w", g.durable, err)
		}
	}
}

// checkpoint adds patterns to the group's state, saves its position, and reports messages that
// were deleted before it had reached them.
func (g *group) checkpoint(ctx context.Context, patterns ...string) error {
	return update(ctx, g.bucket, keyGroup+g.durable, func(state *groupState) error {
		stream, err := g.ensureStream(ctx, g.js)
		if err != nil {
			return err
		}
		id, log := streamID(stream.CachedInfo()), stream.CachedInfo().State
		deleted := max(log.FirstSeq, 1) - 1
		if state.StreamID != id || state.Acked > log.LastSeq {
			if state.StreamID != "" {
				g.reportReset(ctx)
			}
			state.StreamID, state.Acked, state.Checked = id, deleted, deleted
		}
		state.Patterns = broker.Union(state.Patterns, patterns)
		if deleted > state.Checked {
			trimmed, _, err := load[uint64](ctx, g.bucket, keyTrimmed+id)
			if err != nil {
				return err
			}
			if deleted > trimmed {
				g.auditor.Lost(ctx, "a limit or a purge deleted messages of stream %s that group %s may not have received", g.cfg.Stream, g.name)
			}
		}
		consumer, err := stream.Consumer(ctx, g.durable)
		if err == nil {
			info := consumer.CachedInfo()
			state.Acked = max(state.Acked, ackedThrough(info))
			if info.NumPending == 0 && info.NumAckPending == 0 { // NumPending can lag, so it must not move Acked
				state.Checked = log.LastSeq
			}
		} else if !errors.Is(err, jetstream.ErrConsumerNotFound) {
			return err
		}
		state.Checked = max(state.Checked, state.Acked, deleted)
		return nil
	})
}

func ackedThrough(info *jetstream.ConsumerInfo) uint64 {
	if info.NumAckPending == 0 {
		return info.Delivered.Stream
	}
	return info.AckFloor.Stream
}

// load reads a JSON value. The entry is nil if the key does not exist.
func load[T any](ctx context.Context, bucket jetstream.KeyValue, key string) (value T, entry jetstream.KeyValueEntry, err error) {
	if entry, err = bucket.Get(ctx, key); err == nil {
		err = json.Unmarshal(entry.Value(), &value)
	}
	if err != nil && !errors.Is(err, jetstream.ErrKeyNotFound) {
		return value, nil, fmt.Errorf("key %s: %w", key, err)
	}
	return value, entry, nil
}

// replace writes a key if it is unchanged since it was read, and returns its new revision.
func replace(ctx context.Context, bucket jetstream.KeyValue, key string, read jetstream.KeyValueEntry, value []byte) (uint64, error) {
	if read == nil {
		return bucket.Create(ctx, key, value)
	}
	return bucket.Update(ctx, key, value, read.Revision())
}

// update changes a JSON value atomically.
func update[T any](ctx context.Context, bucket jetstream.KeyValue, key string, change func(*T) error) error {
	for {
		value, entry, err := load[T](ctx, bucket, key)
		if err != nil {
			return err
		}
		if err := change(&value); err != nil {
			return err
		}
		encoded, err := json.Marshal(value)
		if err != nil || entry != nil && bytes.Equal(encoded, entry.Value()) {
			return err
		}
		if _, err := replace(ctx, bucket, key, entry, encoded); !isConflict(err) {
			return err
		}
	}
}

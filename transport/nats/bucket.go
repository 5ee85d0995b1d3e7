package nats

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"

	natsgo "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/capbus/gocap/transport/internal/broker"
)

// bucketBytes is the size of the bucket in an account that requires one.
const bucketBytes = 4 << 20

// A key is deleted by a message with this header.
const headerOperation = "KV-Operation"

// bucket is the key-value bucket of a stream's groups. It reads from the leader, whereas the
// KeyValue of nats.go reads from any replica, however far behind.
type bucket struct {
	try    func(context.Context, feature, func(context.Context) error) error
	js     jetstream.JetStream
	stream jetstream.Stream
	name   string // of the stream
	prefix string // of the keys' subjects
}

// entry is the last write to a key. It is zero if there was none, and has no value after a deletion.
type entry struct {
	Value    []byte    `json:"data"`
	Revision uint64    `json:"seq"`
	Written  time.Time `json:"time"`
}

func (t *Transport) bucketName() string { return t.cfg.Stream + "_groups" }

func (t *Transport) openBucket(ctx context.Context, js jetstream.JetStream, like jetstream.StreamConfig) (b *bucket, err error) {
	b = &bucket{try: t.try, js: js, name: "KV_" + t.bucketName(), prefix: "$KV." + t.bucketName() + "."}
	if b.stream, err = js.Stream(ctx, b.name); errors.Is(err, jetstream.ErrStreamNotFound) {
		b.stream, err = t.createBucket(ctx, b, like)
	}
	if err != nil {
		return nil, fmt.Errorf("bucket %s: %w", t.bucketName(), err)
	}
	t.hadBucket.Store(true)
	return b, nil
}

// createBucket copies the replicas and placement of the stream. CreateKeyValue would set a
// duplicate window, which a server may limit.
func (t *Transport) createBucket(ctx context.Context, b *bucket, like jetstream.StreamConfig) (jetstream.Stream, error) {
	delay := createDelay
	if t.hadBucket.Load() {
		delay = recreateDelay
	}
	if err := broker.Sleep(ctx, delay); err != nil {
		return nil, err
	}
	cfg := jetstream.StreamConfig{
		Name: b.name, Subjects: []string{b.prefix + ">"}, Replicas: max(t.cfg.Replicas, like.Replicas), Placement: like.Placement,
		MaxMsgsPerSubject: 1, Discard: jetstream.DiscardNew, AllowRollup: true, DenyDelete: true, AllowDirect: true,
	}
	stream, err := create(ctx, b.js, cfg)
	if hasCode(err, codeMaxBytesRequired) {
		cfg.MaxBytes = bucketBytes
		return create(ctx, b.js, cfg)
	}
	return stream, err
}

// replicate gives the bucket as many replicas as the stream. Audit notes a failure.
func (g *group) replicate(ctx context.Context, replicas int) {
	cfg := g.bucket.stream.CachedInfo().Config
	if cfg.Replicas >= replicas {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, broker.StopTimeout)
	defer cancel()
	cfg.Replicas = replicas
	err := g.try(ctx, featureReplication, func(ctx context.Context) error {
		_, err := g.js.UpdateStream(ctx, cfg)
		return err
	})
	if err != nil {
		g.cfg.Logger.WarnContext(ctx, "adding replicas to the bucket failed", slog.String("bucket", g.bucketName()), slog.Any("err", err))
	}
}

func (b *bucket) get(ctx context.Context, key string) (entry, error) {
	e, err := askUntilAnswered(ctx, func(ctx context.Context) (entry, error) {
		var response struct {
			Message entry `json:"message"`
		}
		err := request(ctx, b.js, "STREAM.MSG.GET."+b.name, fmt.Appendf(nil, `{"last_by_subj":%q}`, b.prefix+key), &response)
		return response.Message, err
	})
	if hasCode(err, jetstream.JSErrCodeMessageNotFound) {
		err = nil
	}
	return e, err
}

// put writes a key if it still has a revision, and returns the new one. A nil value deletes the key.
func (b *bucket) put(ctx context.Context, key string, revision uint64, value []byte) (uint64, error) {
	msg := natsgo.NewMsg(b.prefix + key)
	msg.Data = value
	if value == nil {
		msg.Header.Set(headerOperation, "DEL")
	}
	ack, err := b.js.PublishMsg(ctx, msg, jetstream.WithExpectLastSequencePerSubject(revision))
	if err != nil {
		return 0, fmt.Errorf("key %s: %w", key, err)
	}
	return ack.Sequence, nil
}

// names returns what follows a prefix in the keys that have it, deleted ones included.
func (b *bucket) names(ctx context.Context, prefix string) (names []string, _ error) {
	stream, err := b.js.Stream(ctx, b.name)
	if err != nil {
		return nil, err
	}
	info, err := stream.Info(ctx, jetstream.WithSubjectFilter(b.prefix+prefix+">"))
	if err != nil {
		return nil, err
	}
	if !hasLeader(info) {
		return nil, errNoLeader
	}
	for subject := range info.State.Subjects {
		names = append(names, strings.TrimPrefix(subject, b.prefix+prefix))
	}
	return names, nil
}

// load reads a JSON value, which is zero if the key does not exist.
func load[T any](ctx context.Context, b *bucket, key string) (value T, e entry, err error) {
	if e, err = b.get(ctx, key); err == nil && len(e.Value) > 0 {
		err = json.Unmarshal(e.Value, &value)
	}
	if err != nil {
		err = fmt.Errorf("key %s: %w", key, err)
	}
	return value, e, err
}

// update changes a JSON value atomically.
func update[T any](ctx context.Context, b *bucket, key string, change func(*T) error) error {
	for {
		value, e, err := load[T](ctx, b, key)
		if err != nil {
			return err
		}
		if err := change(&value); err != nil {
			return err
		}
		encoded, err := json.Marshal(value)
		if err != nil || bytes.Equal(encoded, e.Value) {
			return err
		}
		if _, err := b.put(ctx, key, e.Revision, encoded); !isConflict(err) {
			return err
		}
	}
}

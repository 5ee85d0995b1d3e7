package nats

import (
	"context"
	"encoding/json"
	"errors"
	"strconv"

	"github.com/nats-io/nats.go/jetstream"
)

// A full server or account refuses writes to the bucket, but still creates and updates consumers.
// Until there is room, their metadata holds what receiving and trimming must share.

// Keys of a consumer's metadata.
const (
	metadataPatterns = "gocap-patterns" // on a group's consumer: its patterns, as JSON
	metadataPass     = "gocap-pass"     // on a group's consumer: its pass, as JSON
	metadataHolder   = "gocap-holder"   // on a lock: the id of a receiver
)

// trimmedMarker is a consumer of the bucket. Its metadata maps a stream's id to a keyTrimmed value.
const trimmedMarker = "trimmed"

func isFull(err error) bool { return hasCode(err, codeServerFull, codeAccountFull, codeStoreFailed) }

func unsavedPatterns(cfg jetstream.ConsumerConfig) (patterns []string) {
	_ = json.Unmarshal([]byte(cfg.Metadata[metadataPatterns]), &patterns) // usually there are none
	return patterns
}

func setUnsavedPatterns(cfg *jetstream.ConsumerConfig, patterns []string) {
	encoded, _ := json.Marshal(patterns) // it has only strings
	metadata := map[string]string{metadataPatterns: string(encoded)}
	if text, ok := cfg.Metadata[metadataPass]; ok {
		metadata[metadataPass] = text
	}
	cfg.Metadata = metadata
}

// markerConfig describes a consumer of the bucket that receives nothing.
func (b *bucket) markerConfig(name, key, value string) jetstream.ConsumerConfig {
	return jetstream.ConsumerConfig{Durable: name, FilterSubject: b.prefix + "none", Metadata: map[string]string{key: value}}
}

// marker returns a value of a consumer's metadata, or "" if there is no such consumer or the
// user may not read it. Such a user relies on the keys alone.
func (b *bucket) marker(ctx context.Context, f feature, name, key string) (value string, _ error) {
	err := b.try(ctx, f, func(ctx context.Context) error {
		consumer, err := b.js.Consumer(ctx, b.name, name)
		if err == nil {
			value = consumer.CachedInfo().Config.Metadata[key]
		}
		return err
	})
	if errors.Is(err, jetstream.ErrConsumerNotFound) || isDenied(err) {
		return "", nil
	}
	return value, err
}

// trimmed returns the highest sequence of a stream that trim may have deleted.
func (b *bucket) trimmed(ctx context.Context, id string) (uint64, error) {
	saved, _, err := load[uint64](ctx, b, keyTrimmed+id)
	if err != nil {
		return 0, err
	}
	text, err := b.marker(ctx, featureMarkers, trimmedMarker, id)
	marked, _ := strconv.ParseUint(text, 10, 64) // 0 without a marker
	return max(saved, marked), err
}

func (b *bucket) raiseTrimmed(ctx context.Context, id string, through uint64) error {
	err := update(ctx, b, keyTrimmed+id, func(trimmed *uint64) error {
		*trimmed = max(*trimmed, through)
		return nil
	})
	if !isFull(err) {
		return err
	}
	known, err := b.trimmed(ctx, id)
	if err != nil || known >= through {
		return err
	}
	return b.try(ctx, featureMarkers, func(ctx context.Context) error {
		_, err := b.js.CreateOrUpdateConsumer(ctx, b.name, b.markerConfig(trimmedMarker, id, strconv.FormatUint(through, 10)))
		return err
	})
}

// lockName names the consumer that stands in for a lease that cannot be written.
func (l *lease) lockName() string { return "lease-" + l.durable }

// lock takes or renews the lock. Creating a consumer fails if it exists with other metadata,
// and the server deletes one that has not been asked for messages.
func (l *lease) lock(ctx context.Context) error {
	cfg := l.bucket.markerConfig(l.lockName(), metadataHolder, l.id)
	cfg.InactiveThreshold = l.cfg.AckWait
	if _, err := l.js.CreateConsumer(ctx, l.bucket.name, cfg); errors.Is(err, jetstream.ErrConsumerExists) {
		return errLeaseTaken
	} else if err != nil {
		return err
	}
	l.locked = true
	_, err := l.js.Conn().RequestWithContext(ctx, pullSubject(l.bucket.name, cfg.Durable), []byte(`{"batch":1,"no_wait":true}`))
	return err
}

// unlock deletes the lock if this receiver holds it. On failure it expires.
func (l *lease) unlock(ctx context.Context) {
	if !l.locked {
		return
	}
	if holder, _ := l.bucket.marker(ctx, featureLocks, l.lockName(), metadataHolder); holder == l.id {
		_ = l.try(ctx, featureLocks, func(ctx context.Context) error { return l.js.DeleteConsumer(ctx, l.bucket.name, l.lockName()) })
	}
	l.locked = false
}

package nats

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"strings"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/capbus/gocap/transport/internal/broker"
)

// repairLock is a consumer whose creator alone may delete the stream.
const repairLock = "gocap-repair"

// isUnused reports whether a stream has stored no message. One that was created during a deletion
// can list those of its predecessor.
func isUnused(info *jetstream.StreamInfo) bool {
	return info.State.LastSeq == 0 || info.State.LastTime.Before(info.Created)
}

// repair deletes an unused stream whose files the server has removed with those of its predecessor.
// A cluster deletes and creates streams in order, so it needs no repair.
func (t *Transport) repair(ctx context.Context, js jetstream.JetStream, stream jetstream.Stream) error {
	info := stream.CachedInfo()
	if !isUnused(info) || info.Config.Metadata[metadataID] == "" || info.Config.Replicas > 1 {
		return nil
	}
	// After a failed write, the server stores nothing more, and tells only those who purge. No message
	// has this subject, because topics are escaped. A full disk has the same code, hence the text.
	failure := stream.Purge(ctx, jetstream.WithPurgeSubject(t.cfg.subjectPrefix()+"$none"))
	if !hasCode(failure, codeStreamFailed) {
		return ctx.Err()
	}
	if !strings.Contains(failure.Error(), "no such file or directory") {
		return failure
	}
	_, err := stream.CreateConsumer(ctx, jetstream.ConsumerConfig{
		Name: repairLock, Metadata: map[string]string{metadataHolder: rand.Text()}, MemoryStorage: true, InactiveThreshold: 3 * broker.Timeout,
	})
	if errors.Is(err, jetstream.ErrConsumerExists) {
		return fmt.Errorf("another instance is replacing it: %w", failure)
	}
	if err != nil {
		return errors.Join(failure, err)
	}
	current, err := js.Stream(ctx, t.cfg.Stream)
	if err != nil || !identify(current.CachedInfo()).sameAs(identify(info)) || !isUnused(current.CachedInfo()) {
		return err
	}
	t.cfg.Logger.WarnContext(ctx, "replacing an unused stream that cannot store messages", slog.String("stream", t.cfg.Stream), slog.Any("err", failure))
	return js.DeleteStream(ctx, t.cfg.Stream)
}

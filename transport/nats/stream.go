package nats

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/capbus/gocap/transport/internal/broker"
)

// recreateDelay is how long a deleted stream stays missing. The server frees its name before
// it removes its directory, so a stream that is created in between loses its files.
const recreateDelay = time.Second

// metadataID marks a stream that this package has created.
const metadataID = "gocap-id"

// streamID changes when a stream is created again, which restarts its sequence numbers.
func streamID(info *jetstream.StreamInfo) string {
	return cmp.Or(info.Config.Metadata[metadataID], fmt.Sprint(info.Created.Unix()))
}

func (t *Transport) ensureStream(ctx context.Context, js jetstream.JetStream) (jetstream.Stream, error) {
	stream, err := js.Stream(ctx, t.cfg.Stream)
	if errors.Is(err, jetstream.ErrStreamNotFound) {
		if err := t.awaitDeletion(ctx); err != nil {
			return nil, fmt.Errorf("stream %s was deleted: %w", t.cfg.Stream, err)
		}
		subjects := t.cfg.Subjects
		if len(subjects) == 0 {
			subjects = []string{t.cfg.subjectPrefix() + ">"}
		}
		stream, err = js.CreateStream(ctx, jetstream.StreamConfig{
			Name: t.cfg.Stream, Subjects: subjects, Replicas: t.cfg.Replicas,
			Storage: jetstream.FileStorage, Discard: jetstream.DiscardNew, Metadata: map[string]string{metadataID: rand.Text()},
		})
		if err != nil {
			if other, lookupErr := js.Stream(ctx, t.cfg.Stream); lookupErr == nil { // another instance was first
				stream, err = other, nil
			}
		}
	}
	if err != nil {
		return nil, fmt.Errorf("stream %s: %w", t.cfg.Stream, err)
	}
	t.missingAt.Store(nil)
	id := streamID(stream.CachedInfo())
	if previous := t.streamID.Swap(&id); previous != nil && *previous != id {
		t.reportReset(ctx)
	}
	return stream, nil
}

// awaitDeletion waits until a stream that once existed has been missing for recreateDelay.
func (t *Transport) awaitDeletion(ctx context.Context) error {
	if t.streamID.Load() == nil {
		return nil
	}
	now := time.Now()
	t.missingAt.CompareAndSwap(nil, &now)
	return broker.Sleep(ctx, recreateDelay-time.Since(*cmp.Or(t.missingAt.Load(), &now)))
}

func (t *Transport) reportReset(ctx context.Context) {
	t.auditor.Lost(ctx, "stream %s was deleted or rolled back; its unread messages are lost", t.cfg.Stream)
}

package nats

import (
	"context"
	"errors"
	"fmt"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/capbus/gocap/transport/internal/broker"
)

// acceptLoss names sync_interval, which only the system account can see.
const acceptLoss = "or set Config.AllowLoss, with which one replica is safe only on file storage with the default persist_mode, " +
	"and with `sync_interval: always` in the server's configuration"

var errOneReplica = setupError{errors.New("the server or the account allows only one replica, so a power failure could lose confirmed messages; " +
	"use a cluster of three nodes and an account that may have three replicas, " + acceptLoss)}

// checkDurability refuses a stream that loses confirmed messages in a power failure.
func (c Config) checkDurability(stream jetstream.StreamConfig) error {
	// The server changes neither the storage nor the persist_mode of a stream.
	const replace = "once its messages are handled, create it again with three replicas, file storage and the default persist_mode, "
	switch {
	case c.AllowLoss:
		return nil
	case stream.Storage == jetstream.MemoryStorage:
		return fmt.Errorf("stream %s has memory storage, so a restart can lose confirmed messages; %s", stream.Name, replace+acceptLoss)
	case stream.PersistMode == jetstream.AsyncPersistMode:
		return fmt.Errorf("stream %s has persist_mode async, so a crash loses confirmed messages; %s", stream.Name, replace+acceptLoss)
	case stream.Replicas < 2:
		return fmt.Errorf("stream %s has one replica, so a power failure can lose confirmed messages; "+
			"on a cluster of three nodes, run `nats stream edit %[1]s --replicas 3`, %s", stream.Name, acceptLoss)
	}
	return nil
}

// checkStreamOf applies checkDurability to the stream of a subject, which Verify does not know if topics are plain
// subjects. It accepts a subject without a stream, and a stream that the user may not see.
func (t *Transport) checkStreamOf(ctx context.Context, js jetstream.JetStream, subject string) error {
	if t.cfg.AllowLoss || !t.cfg.plainSubjects() {
		return nil
	}
	if own := t.streamConfig.Load(); own != nil && overlapsAny(own.Subjects, subject) {
		return nil
	}
	for _, subjects := range t.safeStreams.Range {
		if overlapsAny(subjects.([]string), subject) {
			return nil
		}
	}
	var found struct {
		Streams []jetstream.StreamInfo
		Missing []string // the streams whose nodes have not answered
	}
	err := t.try(ctx, featureOtherStreams, func(ctx context.Context) error {
		return broker.Within(ctx, func(ctx context.Context) error {
			return request(ctx, js, "STREAM.LIST", fmt.Appendf(nil, `{"subject":%q}`, subject), &found)
		})
	})
	switch {
	case isDenied(err):
		return nil
	case err != nil:
		return fmt.Errorf("find its stream: %w", err)
	case len(found.Missing) > 0:
		return fmt.Errorf("stream %s: %w", found.Missing[0], errNoLeader)
	}
	for _, stream := range found.Streams {
		if err := t.cfg.checkDurability(stream.Config); err != nil {
			return err
		}
		t.safeStreams.Store(stream.Config.Name, stream.Config.Subjects)
	}
	return nil
}

package nats

import (
	"context"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/capbus/gocap/transport"
)

// Backlog implements transport.BacklogCounter with the pending and unacknowledged messages of the
// group's consumers.
func (t *Transport) Backlog(ctx context.Context, src transport.Source) (int, error) {
	sources, err := t.split(src)
	if err != nil {
		return 0, err
	}
	total := 0
	err = t.connected(ctx, func(ctx context.Context, js jetstream.JetStream) error {
		for part := range sources {
			consumer, err := js.Consumer(ctx, part.cfg.Stream, consumerName(src.Group))
			if err != nil {
				return err
			}
			info := consumer.CachedInfo()
			total += int(info.NumPending) + info.NumAckPending //nolint:gosec // a number of messages
		}
		return nil
	})
	return total, err
}

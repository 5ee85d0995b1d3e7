package cap

import (
	"context"
	"errors"

	"github.com/capbus/gocap/internal/consumer/attempt"
	"github.com/capbus/gocap/internal/message/envelope"
)

// reply publishes the reply of the handler that runs with ctx.
func (b *Bus) reply(ctx context.Context, out attempt.Outgoing) error {
	ctx = ContextWithTx(ctx, nil) // middleware may have given the handler another transaction, or NoTx
	ctx = envelope.RequireIf(ctx, envelope.Received(ctx))
	opts := make([]PublishOption, 0, len(out.Headers)+2)
	for key, value := range out.Headers {
		opts = append(opts, WithHeader(key, value))
	}
	if out.ReplyTo != "" {
		opts = append(opts, WithReplyTo(out.ReplyTo))
	}
	if out.ID == "" {
		return b.publish(ctx, nil, []Outgoing{{Topic: out.Topic, Msg: out.Value, Opts: opts}})
	}
	opts = append(opts, WithID(out.ID), func(o *publishOptions) { o.keepsID = false }) // subscribers drop a second reply
	err := b.publish(ctx, NoTx, []Outgoing{{Topic: out.Topic, Msg: out.Value, Opts: opts}})
	if errors.Is(err, ErrDuplicate) {
		return nil // of a run before, whose ack was lost
	}
	return err
}

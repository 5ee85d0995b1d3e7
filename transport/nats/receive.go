package nats

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

const (
	// pullWait limits a pull request. A receiver that stops waits for its last one.
	pullWait = 300 * time.Millisecond
	// pullBytes keeps a pull well below the 64 MiB at which a server drops a slow client.
	pullBytes = 4 << 20
)

// reader is the state of one Receive call.
type reader struct {
	*group

	consumer jetstream.Consumer
	pull     jetstream.MessageBatch // the open pull request, if any
}

// Receive implements transport.Transport.
func (t *Transport) Receive(ctx context.Context, src transport.Source, deliver func(context.Context, []transport.Delivery)) error {
	err := t.connected(ctx, func(ctx context.Context, js jetstream.JetStream) error {
		g, consumer, err := t.declare(ctx, js, src)
		if err != nil {
			return err
		}
		r := &reader{group: g, consumer: consumer}
		if src.Ordered {
			return r.runOrdered(ctx, src, deliver)
		}
		return r.receiver().Run(ctx, src, deliver)
	})
	if ctx.Err() != nil {
		return nil
	}
	return err
}

func (r *reader) receiver() broker.Receiver[jetstream.Msg] {
	return broker.Receiver[jetstream.Msg]{
		Fetch: r.fetch, Decode: r.decode, Patterns: r.patterns, Ack: ack, Release: r.release,
		Renew: renew, RenewInterval: r.cfg.AckWait / 3,
		Maintain: r.maintain, MaintainInterval: r.cfg.RefreshInterval,
	}
}

// fetch returns the messages that have arrived, without waiting for the pull to be complete.
func (r *reader) fetch(ctx context.Context, limit int) (msgs []jetstream.Msg, err error) {
	if r.pull == nil {
		maxBytes := pullBytes + int(r.conn.maxPayload.Load())
		if r.pull, err = r.consumer.Fetch(limit, jetstream.FetchMaxWait(pullWait), jetstream.FetchMaxBytes(maxBytes)); err != nil {
			return nil, err
		}
	}
	arrived := r.pull.Messages()
	select {
	case <-ctx.Done():
		return nil, ctx.Err()
	case msg, open := <-arrived:
		if open {
			for msgs = append(msgs, msg); len(arrived) > 0; {
				msgs = append(msgs, <-arrived)
			}
			return msgs, nil
		}
	}
	err, r.pull = r.pull.Error(), nil
	if err != nil && !errors.Is(err, jetstream.ErrBatchCompleted) {
		return nil, fmt.Errorf("consumer %s: %w", r.durable, err)
	}
	return nil, nil
}

// ack waits only for the last acknowledgement, because the server handles them in order.
func ack(ctx context.Context, msgs []jetstream.Msg) (err error) {
	for i, msg := range msgs {
		if i < len(msgs)-1 {
			err = msg.Ack()
		} else {
			err = msg.DoubleAck(ctx)
		}
		if err != nil && !errors.Is(err, jetstream.ErrMsgAlreadyAckd) {
			return err
		}
	}
	return nil
}

func renew(_ context.Context, held []jetstream.Msg) error {
	for _, msg := range held {
		if err := msg.InProgress(); err != nil && !errors.Is(err, jetstream.ErrMsgAlreadyAckd) {
			return err
		}
	}
	return nil
}

// release returns messages to the group. If that fails, they are redelivered after AckWait.
func (r *reader) release(ctx context.Context, held []jetstream.Msg) {
	if r.pull != nil { // it would get the messages again
		for msg := range r.pull.Messages() {
			held = append(held, msg)
		}
	}
	for _, msg := range held {
		_ = msg.Nak()
	}
	_ = r.checkpoint(ctx)
}

func (r *reader) maintain(ctx context.Context) error {
	if err := r.checkpoint(ctx); err != nil {
		return err
	}
	// Some servers do not answer a pull from a deleted consumer.
	current, err := r.js.Consumer(ctx, r.cfg.Stream, r.durable)
	if err != nil {
		return err
	}
	patterns, err := r.patterns(ctx)
	if err == nil && !slices.Equal(current.CachedInfo().Config.FilterSubjects, r.filters(patterns...)) {
		_, err = r.ensureConsumer(ctx)
	}
	if err != nil {
		return err
	}
	if err := r.trimIfDue(ctx); err != nil && !errors.Is(err, context.Canceled) {
		r.cfg.Logger.WarnContext(ctx, "trimming the stream failed", slog.String("stream", r.cfg.Stream), slog.Any("err", err))
	}
	return nil
}

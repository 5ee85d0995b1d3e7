package nats

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	natsgo "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// reader is the state of one Receive call.
type reader struct {
	*group

	consumer *jetstream.ConsumerInfo
	puller   *puller
	busy     bool         // messages have arrived since the group was last idle
	draining bool         // the group's last message has been handled
	released bool         // it has ended with unacknowledged messages
	held     atomic.Int64 // messages that are fetched and not acknowledged
	drains   atomic.Int32 // since the last maintenance
}

// Receive implements transport.Transport.
func (t *Transport) Receive(ctx context.Context, src transport.Source, deliver func(context.Context, []transport.Delivery)) error {
	sources, err := t.split(src)
	if t.hasStream() {
		err = t.receive(ctx, src, deliver)
	} else if err == nil {
		err = broker.ReceiveParts(ctx, deliver, func(_ context.Context, start func(broker.ReceiveFunc, transport.Source)) error {
			for part, src := range sources {
				start(part.receive, src)
			}
			return nil
		})
	}
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// receive continues in each new pass of the group, unless it has lost unacknowledged messages with the last one.
func (t *Transport) receive(ctx context.Context, src transport.Source, deliver func(context.Context, []transport.Delivery)) error {
	return t.connected(ctx, func(ctx context.Context, js jetstream.JetStream) error {
		for {
			g, consumer, err := t.declare(ctx, js, src)
			if err != nil {
				return err
			}
			r := &reader{group: g, consumer: consumer}
			err = r.run(ctx, src, deliver)
			if r.released || !r.passHasEnded(ctx) {
				return err
			}
		}
	})
}

func (r *reader) run(ctx context.Context, src transport.Source, deliver func(context.Context, []transport.Delivery)) error {
	if src.Ordered {
		return r.runOrdered(ctx, src, deliver)
	}
	receiver, err := r.receiver(src)
	if err != nil {
		return err
	}
	return receiver.Run(ctx, src, deliver)
}

// passHasEnded is called after run, whose last checkpoint has read the group's pass.
func (r *reader) passHasEnded(ctx context.Context) bool {
	return ctx.Err() == nil && r.latest.Load().Pass.Number > passOf(r.consumer.Config).Number
}

// receiver subscribes to the consumer's deliveries, so the result must be run.
func (r *reader) receiver(src transport.Source) (_ broker.Receiver[*natsgo.Msg], err error) {
	r.puller, err = newPuller(r.js.Conn(), r.consumer, src.Window)
	return broker.Receiver[*natsgo.Msg]{
		Fetch: r.fetch, Decode: r.decode, Skip: r.handledBefore, Patterns: r.patterns, Ack: r.ack, Release: r.release,
		Renew: renew, RenewInterval: r.cfg.AckWait / 3,
		Maintain: r.maintain, MaintainInterval: r.cfg.RefreshInterval,
	}, err
}

var errOutdated = errors.New("the group has replaced its consumer for an added topic")

// patterns reads the patterns of all instances of the group. It fails unless the receiver is in the group's
// current pass, because a message of another instance's topic could overtake those that the group goes back for.
func (r *reader) patterns(ctx context.Context) ([]string, error) {
	consumer, err := r.js.Consumer(ctx, r.cfg.Stream, r.durable)
	if err != nil {
		return nil, err
	}
	state, _, err := load[groupState](ctx, r.bucket, keyGroup+r.durable)
	if err != nil {
		return nil, err
	}
	if r.isOutdated(state, r.consumer.Config) {
		return nil, errOutdated
	}
	return r.allPatterns(state, consumer.CachedInfo().Config), nil
}

func (r *reader) handledBefore(msg *natsgo.Msg) bool {
	state := r.latest.Load()
	return state.Handover.handled(msg) || state.Pass.handled(msg, state.Handover, r.topicOf)
}

// fetch saves the position when the group becomes idle, in case saveIfDrained has not.
func (r *reader) fetch(ctx context.Context, limit int) ([]*natsgo.Msg, error) {
	if r.busy && r.puller.idle {
		r.busy = false
		if err := broker.Within(ctx, func(ctx context.Context) error { return r.checkpoint(ctx) }); err != nil {
			return nil, err
		}
	}
	msgs, err := r.puller.fetch(ctx, limit)
	r.held.Add(int64(len(msgs)))
	r.busy = r.busy || len(msgs) > 0
	if err == nil && slices.ContainsFunc(msgs, r.wentBack) { // the new state says what to skip
		err = broker.Within(ctx, func(ctx context.Context) error { return r.checkpoint(ctx) })
	}
	if err != nil {
		return nil, err
	}
	return msgs, nil
}

// maxDrains limits the checkpoints in a RefreshInterval of a group that keeps catching up.
const maxDrains = 8

// saveIfDrained saves the position before the last messages are acknowledged. An operator who sees
// that the group has none left can then purge the stream at once.
func (r *reader) saveIfDrained(ctx context.Context, handled []*natsgo.Msg) {
	for _, msg := range handled {
		if meta, err := msg.Metadata(); err == nil && meta.NumPending == 0 {
			r.draining = true
		}
	}
	if r.draining && r.held.Load() == int64(len(handled)) {
		r.draining = false
		if r.drains.Add(1) <= maxDrains {
			ctx, cancel := context.WithTimeout(ctx, broker.StopTimeout/2) // leaves time to acknowledge
			defer cancel()
			_ = r.save(ctx, len(handled), nil) // the next checkpoint reports a failure
		}
	}
}

// ack waits only for the last acknowledgement, because the server handles them in order.
func (r *reader) ack(ctx context.Context, msgs []*natsgo.Msg) (err error) {
	r.saveIfDrained(ctx, msgs)
	defer r.held.Add(-int64(len(msgs)))
	for i, msg := range msgs {
		if i < len(msgs)-1 {
			err = msg.Ack()
		} else {
			err = r.ackAndWait(ctx, msg)
		}
		if err != nil && !errors.Is(err, natsgo.ErrMsgAlreadyAckd) {
			return err
		}
	}
	return nil
}

// ackAndWait stops waiting once another instance has replaced the consumer. The new one does not answer the
// acknowledgement of a message that it has yet to deliver.
func (r *reader) ackAndWait(ctx context.Context, msg *natsgo.Msg) error {
	var watcher sync.WaitGroup
	defer watcher.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	watcher.Go(func() {
		for broker.Sleep(ctx, time.Second) == nil {
			current, err := r.js.Consumer(ctx, r.cfg.Stream, r.durable)
			if err == nil && passOf(current.CachedInfo().Config).Number > passOf(r.consumer.Config).Number {
				cancel(errOutdated)
			}
		}
	})
	err := msg.AckSync(natsgo.Context(ctx))
	if err != nil && errors.Is(context.Cause(ctx), errOutdated) {
		return errOutdated
	}
	return err
}

func renew(_ context.Context, held []*natsgo.Msg) error {
	for _, msg := range held {
		if err := msg.InProgress(); err != nil && !errors.Is(err, natsgo.ErrMsgAlreadyAckd) {
			return err
		}
	}
	return nil
}

// release returns messages to the group. If that fails, they are redelivered after AckWait.
func (r *reader) release(ctx context.Context, held []*natsgo.Msg) {
	r.released = len(held) > 0
	for _, msg := range append(held, r.puller.close(ctx)...) { // an open pull would get them again
		_ = msg.Nak()
	}
	_ = r.checkpoint(ctx)
}

func (r *reader) maintain(ctx context.Context) error {
	r.drains.Store(0)
	if err := r.checkpoint(ctx); err != nil {
		return err
	}
	// Some servers do not answer a pull from a deleted consumer.
	current, err := r.js.Consumer(ctx, r.cfg.Stream, r.durable)
	if err != nil {
		return err
	}
	state, _, err := load[groupState](ctx, r.bucket, keyGroup+r.durable)
	if err == nil && !r.covers(state, current.CachedInfo().Config) {
		_, err = r.ensureConsumer(ctx, recreateDelay)
	}
	if err != nil {
		return err
	}
	if r.cfg.DotNetCAP {
		stream, err := r.ensureStream(ctx, r.js)
		if err != nil {
			return err
		}
		r.addSubjects(ctx, r.js, stream, r.latest.Load().Patterns)
	}
	if err := r.trimIfDue(ctx); err != nil && !errors.Is(err, context.Canceled) {
		r.cfg.Logger.WarnContext(ctx, "trimming the stream failed", slog.String("stream", r.cfg.Stream), slog.Any("err", err))
	}
	return nil
}

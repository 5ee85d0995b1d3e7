package nats

import (
	"context"
	"errors"

	natsgo "github.com/nats-io/nats.go"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// JetStream lets new messages overtake unacknowledged ones. So the holder of a lease starts on
// a consumer that has none, and starts over if it misses a delivery.

type orderedReader struct {
	*reader

	lease     *lease
	delivered uint64 // the consumer sequence of the last delivery
}

func (r *reader) runOrdered(ctx context.Context, src transport.Source, deliver func(context.Context, []transport.Delivery)) error {
	id, release := r.receivers.Take(src.Group)
	defer release()
	o := &orderedReader{reader: r, lease: &lease{group: r.group, id: id}}
	if err := o.lease.acquire(ctx); err != nil {
		return err
	}
	defer o.lease.release(ctx)
	if err := broker.Within(ctx, o.rewind); err != nil {
		return err
	}
	receiver, err := r.receiver(src)
	if err != nil {
		return err
	}
	receiver.Fetch = o.fetchInOrder
	receiver.Renew = func(ctx context.Context, held []*natsgo.Msg) error {
		return errors.Join(renew(ctx, held), o.lease.renew(ctx))
	}
	return receiver.Run(ctx, src, deliver)
}

// rewind recreates the consumer at its first unacknowledged message, if it has one. The saved
// position is never beyond that message, so a crash in between loses nothing.
func (o *orderedReader) rewind(ctx context.Context) error {
	if err := o.checkpoint(ctx); err != nil { // the last one is from before the wait for the lease
		return err
	}
	for delay := recreateDelay; ; delay = noDelay {
		consumer, err := o.ensureConsumer(ctx, delay)
		if err != nil {
			return err
		}
		o.consumer = consumer
		if o.consumer.NumAckPending == 0 {
			o.delivered = o.consumer.Delivered.Consumer
			return nil
		}
		if err := errors.Join(o.checkpoint(ctx), o.lease.renew(ctx)); err != nil {
			return err
		}
		if err := o.js.DeleteConsumer(ctx, o.cfg.Stream, o.durable); err != nil {
			return err
		}
	}
}

func (o *orderedReader) fetchInOrder(ctx context.Context, limit int) ([]*natsgo.Msg, error) {
	msgs, err := o.fetch(ctx, limit)
	if len(msgs) == 0 {
		return nil, err
	}
	for _, msg := range msgs {
		meta, err := msg.Metadata()
		if err != nil {
			return nil, err
		}
		o.delivered++
		if meta.Sequence.Consumer != o.delivered {
			return nil, errors.New("a delivery of the ordered group was lost or went to another receiver")
		}
	}
	return msgs, broker.Within(ctx, o.confirmActive)
}

// confirmActive fails if a successor may have recreated the consumer, whose sequence then proves nothing.
func (o *orderedReader) confirmActive(ctx context.Context) error {
	if o.lease.mayHaveExpired() {
		current, err := o.js.Consumer(ctx, o.cfg.Stream, o.durable)
		if err != nil {
			return err
		}
		if !current.CachedInfo().Created.Equal(o.consumer.Created) {
			return errLeaseTaken
		}
	}
	return o.lease.renew(ctx)
}

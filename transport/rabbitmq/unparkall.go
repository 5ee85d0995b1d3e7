package rabbitmq

import (
	"cmp"
	"context"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"
)

// The limits of one batch of RetryAllParked.
const (
	// A channel with more than 32 unapplied commands for a quorum queue (quorum_commands_soft_limit)
	// holds further acknowledgements back, and drops them when it is closed.
	unparkMessages = 16
	unparkFetching = time.Second
	unparkBytes    = 8 << 20
)

// RetryAllParked implements transport.Parking. A message is acknowledged only after its copy
// is confirmed. Requeueing counts towards a delivery limit, so a batch that has begun is completed
// after ctx has ended, and the first batches are small in case the group's queue refuses them.
func (t *Transport) RetryAllParked(ctx context.Context, group string, most int, returned func(n int)) error {
	queue := t.cfg.queueName(group)
	return t.onChannel(ctx, func(co *conn, ch *amqp091.Channel) error {
		for size := 1; most > 0; size = min(2*size, unparkMessages) {
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
			n, err := t.unparkBatch(context.WithoutCancel(ctx), co, ch, queue, min(size, most))
			if n > 0 {
				returned(n)
			}
			if n == 0 || err != nil {
				return err
			}
			most -= n
		}
		return nil
	})
}

func (t *Transport) unparkBatch(ctx context.Context, co *conn, ch *amqp091.Channel, queue string, size int) (n int, failed error) {
	ctx, cancel := context.WithTimeout(ctx, 2*callTimeout)
	defer cancel()
	var fetched []amqp091.Delivery
	var copies []*outgoing
	for bytes, began := 0, time.Now(); len(fetched) < size && bytes < unparkBytes && time.Since(began) < unparkFetching; {
		d, ok, err := fetchParked(ctx, co, ch, parkedQueue(queue))
		if err != nil {
			return 0, err
		}
		if !ok {
			break
		}
		fetched = append(fetched, d)
		bytes += len(d.Body)
		copies = append(copies, &outgoing{key: queue, pub: unparked(d)})
	}
	t.shared.publish.send(ctx, copies, t.cfg.declareExchange)
	for i, d := range fetched {
		err := copies[i].err
		if err == nil {
			n++
			err = classify(co.do(ctx, func() error { return d.Ack(false) }, nil))
		} else if counted(d) {
			_ = t.repark(ctx, co, parkedQueue(queue), d) // otherwise it is requeued
		}
		failed = cmp.Or(failed, err)
	}
	return n, failed
}

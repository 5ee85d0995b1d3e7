package rabbitmq

import (
	"context"
	"errors"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/internal/util/backoff"
)

// errForgotten: the consumer was not notified. Brokers have done so after failovers.
var errForgotten = errors.New("queued messages are not being delivered: the consumer is no longer registered on the broker")

// refresh redeclares the group periodically, because deleting an exchange silently
// deletes its bindings. It never unbinds first, which would briefly lose the route.
func (r *receiver) refresh(ctx context.Context) {
	for backoff.Sleep(ctx, r.t.cfg.RefreshInterval) {
		r.grow()
		err := r.redeclare(ctx)
		switch silent := r.silent.Swap(true); {
		case ctx.Err() != nil:
		case err != nil && silent && r.inFlight.empty():
			// Nothing arrives, and this may be why. A receiver that has work goes on.
			r.lose(err)
		case err != nil:
			r.t.cfg.Logger.WarnContext(ctx, "redeclaring the queue failed; retrying", "group", r.src.Group, "err", err)
		case silent && r.forgotten(ctx):
			r.lose(errForgotten)
		}
	}
}

func (r *receiver) redeclare(ctx context.Context) error {
	q := r.queues.Load()
	if err := r.ensureQueues(ctx, q.main, q.retry, q.parked); err != nil {
		return err
	}
	return r.t.cfg.bind(ctx, r.conn, r.queues.Load().main, r.src.Topics)
}

// ensureQueues declares the group's queues again if one of the given ones was deleted
// or replaced.
func (r *receiver) ensureQueues(ctx context.Context, needed ...queueSpec) error {
	if err := r.t.cfg.verifyQueues(ctx, r.conn, needed...); closeCause(err) == nil {
		return classify(err)
	}
	queues, err := r.t.declareQueues(ctx, r.conn, r.src)
	if err != nil {
		return classify(err)
	}
	r.t.cfg.warnAbout(ctx, r.src, queues)
	r.queues.Store(queues)
	return nil
}

// forgotten reports whether messages are queued although the queue has no consumer, or
// this receiver is idle. The latter is normal for a standby of an ordered group.
func (r *receiver) forgotten(ctx context.Context) bool {
	var q amqp091.Queue
	o := r.t.cfg.AMQP.Queue
	err := onChannel(ctx, r.conn, func(ch *amqp091.Channel) (err error) {
		q, err = ch.QueueDeclarePassive(r.queue, o.Durable, o.AutoDelete, o.Exclusive, false, nil)
		return err
	})
	return err == nil && q.Messages > 0 && (q.Consumers == 0 || !r.src.Ordered && r.inFlight.empty()) && r.silent.Load()
}

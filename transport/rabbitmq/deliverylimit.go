package rabbitmq

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"sync/atomic"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/transport"
)

// A copy would move an ordered message behind later ones, so its delivery count cannot be reset. AMQP
// can neither read a queue's delivery limit nor see a count without raising it. So a receiver that gets
// a message near the default limit leaves a note until it has acknowledged that message, and no
// receiver starts while the note exists.

// nearDeliveryLimit is below RabbitMQ 4's default of 20 by a margin for notes that could not be written.
const nearDeliveryLimit = 15

var errNearDeliveryLimit = errors.New("receiving has stopped, because RabbitMQ would drop that message at the queue's delivery limit; " +
	`remove the limit, on RabbitMQ 4 with the policy {"delivery-limit":-1}, and then set rabbitmq.Config.NoDeliveryLimit`)

// limitGuard keeps the note of one receiver. Only the goroutine that delivers may use note and noted.
type limitGuard struct {
	note       transport.Note
	noted      bool         // this receiver may have written the note
	endangered atomic.Int64 // deliveries near the limit that are not acknowledged
}

// guardDeliveryLimit returns an error if the queue must not be consumed. Otherwise it gives the
// receiver a limitGuard, if it needs one.
func (r *receiver) guardDeliveryLimit(ctx context.Context) error {
	unlimited := r.t.cfg.NoDeliveryLimit || r.queues.Load().main.hasNoDeliveryLimit()
	if unlimited || !r.src.Ordered || r.src.Retry != nil || r.src.Handover == nil {
		return nil
	}
	note := r.src.Handover(r.t.electionName(r.queue) + " delivery-limit")
	value, _ := note.Read(ctx) // a group without the metadata table must still receive
	if len(value) > 0 {
		return fmt.Errorf("rabbitmq: queue %q: an ordered message was returned at least %d times; %w",
			r.queue, nearDeliveryLimit, errNearDeliveryLimit)
	}
	r.limit = &limitGuard{note: note}
	return nil
}

// hasNoDeliveryLimit reports whether the arguments of the queue rule out the default limit.
func (q queueSpec) hasNoDeliveryLimit() bool {
	limit := reflect.ValueOf(q.args[argDeliveryLimit]) // the application may use any type of integer
	unlimited := limit.CanInt() && (limit.Int() < 0 || limit.Int() >= noLimit)
	return q.args[argType] == "classic" || unlimited
}

// protectFromLimit writes the note if an ordered delivery is near the limit. It returns the delivery to pass on.
func (r *receiver) protectFromLimit(ctx context.Context, d transport.Delivery, raw amqp091.Delivery) transport.Delivery {
	g := r.limit
	hasPlace := !r.mayNack || raw.Headers[transport.HeaderKey] != nil
	if g == nil || !hasPlace || interruptions(raw) < nearDeliveryLimit {
		return d
	}
	g.endangered.Add(1)
	if !g.noted {
		g.noted = true
		if err := g.note.Write(context.WithoutCancel(ctx), []byte("{}")); err != nil {
			r.t.cfg.Logger.WarnContext(ctx, "recording a message near the delivery limit failed; the next receiver tries again",
				"group", r.src.Group, "queue", r.queue, "msg_id", ids.Short(d.Message().ID), "err", err)
		}
	}
	return &endangeredDelivery{Delivery: d, guard: g}
}

// releaseLimitGuard removes the note if all the endangered deliveries are acknowledged. After a failure, the next call tries again.
func (r *receiver) releaseLimitGuard(ctx context.Context) {
	if g := r.limit; g != nil && g.noted && g.endangered.Load() == 0 {
		g.noted = g.note.Write(context.WithoutCancel(ctx), nil) != nil
	}
}

// endangeredDelivery tells its guard of its acknowledgement.
type endangeredDelivery struct {
	transport.Delivery

	guard *limitGuard
	acked atomic.Bool
}

func (d *endangeredDelivery) Ack() error {
	err := d.Delivery.Ack()
	if err == nil && !d.acked.Swap(true) {
		d.guard.endangered.Add(-1)
	}
	return err
}

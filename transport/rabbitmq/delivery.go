package rabbitmq

import (
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/transport"
)

type delivery struct {
	inFlight *inFlight
	tag      uint64
	msg      *transport.Message
}

// delivery also returns how long it is until the message is due.
func (r *receiver) delivery(raw amqp091.Delivery) (transport.Delivery, time.Duration) {
	d := &delivery{inFlight: r.inFlight, tag: raw.DeliveryTag, msg: r.t.cfg.forGroup(r.queue, r.src.Topics, raw)}
	if r.src.Retry != nil && r.t.cfg.isForwardedToQueue(r.queue, d.msg, &raw) { // an inbox compares all bodies without that mark
		wire.MarkArrival(d.msg.Headers, d.msg.Topic)
	}
	if r.src.Retry == nil && !r.requeuesByCopy(raw) {
		return d, 0
	}
	c := &copyable{delivery: d, r: r, raw: raw, identity: identityOf(d.msg)}
	if r.src.Retry == nil {
		return c, 0
	}
	retry, state := retryDefaults(*r.src.Retry), retryStateOf(raw.Headers, r.queue)
	return &retried{copyable: c, retry: retry, attempt: state.failures + 1}, state.remaining(retry.Wait)
}

func (d *delivery) Message() *transport.Message { return d.msg }

func (d *delivery) Ack() error { return d.answer(acked, 0) }

func (d *delivery) Nack(after time.Duration) error { return d.answer(nacked, after) }

func (d *delivery) answer(kind answerKind, after time.Duration) error {
	return d.inFlight.answer(d.tag, kind, after)
}

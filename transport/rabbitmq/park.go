package rabbitmq

import (
	"context"
	"errors"
	"fmt"
	"math"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/transport"
)

// Parked is a message that a group without an inbox could not handle.
type Parked struct {
	Message  *transport.Message
	Attempts int
	Reason   string
}

// ErrNotParked is returned by Unpark when no parked message has the id.
var ErrNotParked = errors.New("no parked message has this id")

// Unpark returns a parked message to the queue of its group and resets its attempts.
// An empty id selects the first message in the parking queue. The group is the full
// name, including the version ("coupon.v1"). The search is linear, and can reorder a
// quorum parking queue. If there is no match, the error is
// ErrNotParked. After transport.ErrUnavailable the message is still parked, and may
// also have been returned.
func (t *Transport) Unpark(ctx context.Context, group, id string) (*Parked, error) {
	return t.unpark(ctx, group, id, id == "")
}

var _ transport.Parking = (*Transport)(nil)

// RetryParked implements transport.Parking. Unlike in Unpark, an empty id selects a
// message without an id.
func (t *Transport) RetryParked(ctx context.Context, group, id string) (bool, error) {
	_, err := t.unpark(ctx, group, id, false)
	if errors.Is(err, ErrNotParked) {
		return false, nil
	}
	return err == nil, err
}

// ListParked implements transport.Parking. AMQP can only browse a queue by fetching and
// requeueing, which counts towards a delivery limit that any policy may set. A message
// that has been counted is therefore replaced by a copy at the end of the queue.
func (t *Transport) ListParked(ctx context.Context, group string, limit int) (msgs []transport.ParkedMessage, total int, err error) {
	queue := t.cfg.queueName(group)
	name := parkedQueue(queue)
	err = t.onChannel(ctx, func(co *conn, ch *amqp091.Channel) error {
		for len(msgs) < limit {
			d, ok, err := fetchParked(ctx, co, ch, name)
			if !ok {
				return err
			}
			if len(msgs) == 0 {
				total = int(d.MessageCount) + 1
				limit = min(limit, total) // stop before the copies
			}
			msgs = append(msgs, transport.ParkedMessage(t.parked(queue, d)))
			if counted(d) {
				if err := t.repark(ctx, co, name, d); err != nil {
					return err
				}
			}
		}
		return nil
	})
	return msgs, total, err
}

func (t *Transport) unpark(ctx context.Context, group, id string, first bool) (*Parked, error) {
	var p Parked
	queue := t.cfg.queueName(group)
	err := t.onChannel(ctx, func(co *conn, ch *amqp091.Channel) error {
		d, err := t.findParked(ctx, co, ch, queue, id, first)
		if err != nil {
			return err
		}
		p = t.parked(queue, d)
		if err := t.sendTo(ctx, queue, unparked(d)); err != nil {
			return err
		}
		if err := co.do(ctx, func() error { return d.Ack(false) }, nil); err != nil {
			return unavailable(err)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return &p, nil
}

func (t *Transport) parked(queue string, d amqp091.Delivery) Parked {
	attempts, _ := d.Headers[headerParkAttempt].(int64)
	return Parked{Message: t.cfg.incoming(queue, d), Attempts: int(attempts), Reason: text(d.Headers[headerParkReason])}
}

// onChannel runs f on a new channel. Closing it requeues what f has not acknowledged.
func (t *Transport) onChannel(ctx context.Context, f func(*conn, *amqp091.Channel) error) error {
	co, err := t.shared.consume.get(ctx)
	if err != nil {
		return err
	}
	var ch *amqp091.Channel
	err = co.do(ctx, func() (err error) {
		ch, err = co.Channel()
		return err
	}, func() {
		if ch != nil {
			_ = ch.Close()
		}
	})
	if err != nil {
		return unavailable(err)
	}
	defer func() { _ = co.do(ctx, ch.Close, nil) }()
	return f(co, ch)
}

func fetchParked(ctx context.Context, co *conn, ch *amqp091.Channel, name string) (amqp091.Delivery, bool, error) {
	if ctx.Err() != nil {
		return amqp091.Delivery{}, false, unavailable(context.Cause(ctx))
	}
	var d amqp091.Delivery
	var ok bool
	err := co.do(ctx, func() (err error) {
		d, ok, err = ch.Get(name, false)
		return err
	}, nil)
	if err != nil {
		return amqp091.Delivery{}, false, classify(errQueue(name, err))
	}
	return d, ok, nil
}

// findParked fetches parked messages until it has the one with the id. Under a
// delivery limit, repeated searches would drop the others, so they are replaced by
// copies at the end of the queue.
func (t *Transport) findParked(ctx context.Context, co *conn, ch *amqp091.Channel, queue, id string, first bool) (amqp091.Delivery, error) {
	name := parkedQueue(queue)
	for left := uint32(math.MaxUint32); left > 0; {
		d, ok, err := fetchParked(ctx, co, ch, name)
		if err != nil {
			return amqp091.Delivery{}, err
		}
		if !ok {
			break
		}
		if first || t.cfg.incoming(queue, d).ID == id {
			return d, nil
		}
		left--
		if counted(d) {
			left = min(left, d.MessageCount) // stop before the copies
			if err := t.repark(ctx, co, name, d); err != nil {
				return amqp091.Delivery{}, err
			}
		}
	}
	return amqp091.Delivery{}, fmt.Errorf("rabbitmq: queue %q, id %q: %w", name, id, ErrNotParked)
}

// repark replaces a parked message by a copy whose delivery count is zero.
func (t *Transport) repark(ctx context.Context, co *conn, name string, d amqp091.Delivery) error {
	delete(d.Headers, headerDeliveries)
	delete(d.Headers, headerAcquired)
	if err := t.sendTo(ctx, name, publishing(d, d.Headers)); err != nil {
		return err
	}
	return classify(co.do(ctx, func() error { return d.Ack(false) }, nil))
}

// headerUnparked tells the copy of a parked message from one that another program has sent to the queue.
const headerUnparked = headerParkPrefix + "back"

// unparked returns the copy of a parked message for its group's queue.
func unparked(d amqp091.Delivery) amqp091.Publishing {
	headers := withoutDeaths(d.Headers)
	headers[headerUnparked] = true
	return publishing(d, headers)
}

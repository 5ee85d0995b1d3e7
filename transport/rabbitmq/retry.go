package rabbitmq

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/transport"
)

// Names beside the queue of a group whose Source has Retry. They have no consumers.
func retryQueue(queue string) string  { return queue + ".retry" }
func waitQueue(queue string) string   { return queue + ".wait" }
func parkedQueue(queue string) string { return queue + ".dlq" }

func retryDefaults(r transport.BrokerRetry) transport.BrokerRetry {
	r.Attempts = cmp.Or(r.Attempts, 3)
	r.Wait = cmp.Or(r.Wait, time.Minute)
	return r
}

func checkRetry(queue string, r *transport.BrokerRetry) error {
	switch {
	case r == nil:
		return nil
	case r.Attempts < 0 || r.Wait < 0:
		return errors.New("broker retry with a negative number of attempts or wait")
	case len(retryQueue(queue)) > transport.MaxTopicBytes:
		return fmt.Errorf("queue name %q has %d bytes; with broker retry at most %d are allowed", queue, len(queue), transport.MaxTopicBytes-len(retryQueue("")))
	}
	return nil
}

// maxHold bounds how long a message that is not due stays unacknowledged. It is below
// the broker's consumer timeout, which defaults to 15 or 30 minutes.
const maxHold = 10 * time.Minute

// retried is a delivery of a Source with Retry.
type retried struct {
	*copyable

	retry   transport.BrokerRetry
	attempt int
}

func (d *retried) Attempt() int { return d.attempt }

// Redelivered implements transport.Retrier.
func (d *retried) Redelivered() bool {
	return d.raw.Redelivered || text(d.raw.Headers[headerRequeued]) == d.r.queue
}

// Fail schedules the next attempt, or parks the message after the last one.
func (d *retried) Fail(ctx context.Context, reason error) (bool, error) {
	if d.attempt >= d.retry.Attempts {
		return d.move(func() (answerKind, error) { return acked, d.park(ctx, reason) })
	}
	_, err := d.move(func() (answerKind, error) { return d.scheduleRetry(ctx) })
	return false, err
}

// Park parks the message.
func (d *retried) Park(ctx context.Context, reason error) error {
	_, err := d.move(func() (answerKind, error) { return acked, d.park(ctx, reason) })
	return err
}

// move releases the delivery only after secure has made sure of its next place, so a
// failure leaves it in two places rather than in none. It reports whether it moved.
func (d *retried) move(secure func() (answerKind, error)) (bool, error) {
	if first, err := d.reserve(); !first {
		return false, err
	}
	kind, err := secure()
	if err != nil {
		return false, errors.Join(err, d.requeue(copyRetryWait))
	}
	return true, d.inFlight.resolve(d.tag, kind, 0)
}

// scheduleRetry prepares the next attempt and returns how to release the delivery.
func (d *retried) scheduleRetry(ctx context.Context) (answerKind, error) {
	if err := d.r.ensureQueues(ctx, d.r.queues.Load().retry); err != nil {
		return unanswered, err
	}
	queues, state := d.r.queues.Load(), retryState{failures: d.attempt}
	wait := retryTTL(d.retry.Wait)
	switch {
	case queues.retry.name == "":
		state.due = time.Now().UnixMilli() + wait + 1 // rounded up
		return acked, d.publishCopy(ctx, d.r.queue, state, "")
	case queues.rejectsToRetry() && d.survivesRejection():
		// Preferred: it cannot duplicate the message, and works during a broker alarm.
		return rejected, nil
	}
	return acked, d.publishCopy(ctx, queues.retry.name, state, strconv.FormatInt(wait, 10))
}

// survivesRejection reports whether x-death will still give the right attempt and
// topic. RabbitMQ 4 discards entries that a client, such as a shovel, has published.
func (d *retried) survivesRejection() bool {
	_, copied := d.raw.Headers[headerRetryState]
	return !copied && (d.attempt > 1 || len(deaths(d.raw.Headers)) == 0)
}

// park publishes a copy to the parking queue. If that queue turns out to be missing,
// the next call declares it again.
func (d *retried) park(ctx context.Context, reason error) error {
	r := d.r
	if r.parkingLost.Load() {
		if err := r.ensureQueues(ctx, queueSpec{name: parkedQueue(r.queue)}); err != nil {
			return err
		}
	}
	c, err := r.t.shared.publish.link.get(ctx)
	if err != nil {
		return err
	}
	err = r.t.sendTo(ctx, parkedQueue(r.queue), parked(d.raw, d.identity, r.queue, d.attempt, reason, c.Config.FrameSize))
	r.parkingLost.Store(errors.Is(err, transport.ErrUnroutable))
	return err
}

// sendTo sends straight to a queue, mandatory and confirmed.
func (t *Transport) sendTo(ctx context.Context, queue string, pub amqp091.Publishing) error {
	o := &outgoing{key: queue, pub: pub}
	t.shared.publish.send(ctx, []*outgoing{o}, t.cfg.declareExchange)
	return o.err
}

// publishing is a delivery to be sent on, with other headers.
func publishing(d amqp091.Delivery, h amqp091.Table) amqp091.Publishing {
	dropRoutes(h)
	return amqp091.Publishing{
		Headers: h, Body: d.Body, DeliveryMode: amqp091.Persistent, MessageId: d.MessageId,
		ContentType: d.ContentType, ContentEncoding: d.ContentEncoding, Priority: d.Priority, CorrelationId: d.CorrelationId,
		ReplyTo: d.ReplyTo, Timestamp: d.Timestamp, Type: d.Type, AppId: d.AppId,
		// Not the user id, which would have to be ours, nor the expiration.
	}
}

// maxReason bounds what a message carries of the error.
const maxReason = 4096

func reasonText(err error) string {
	if err == nil {
		return ""
	}
	return cutText(strings.ToValidUTF8(err.Error(), "\uFFFD"), maxReason)
}

// cutText is the beginning of a text, of at most so many bytes.
func cutText(s string, limit int) string {
	if len(s) <= limit {
		return s
	}
	s = s[:limit]
	for len(s) > 0 && !utf8.ValidString(s) {
		s = s[:len(s)-1]
	}
	return s
}

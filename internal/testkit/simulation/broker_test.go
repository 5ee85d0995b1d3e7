package simulation

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

// broker adds to memqueue what a broker in another process has: confirmations that do not wait for
// consumers, and BrokerRetry.
type broker struct {
	queue               *memqueue.Queue
	losingConfirmations atomic.Int32

	// world.mu guards these fields.
	outages    int
	groups     map[string]bool
	unanswered map[*receipt]bool
}

func newBroker() *broker {
	return &broker{queue: memqueue.New(memqueue.Config{Linger: never}), groups: map[string]bool{}, unanswered: map[*receipt]bool{}}
}

// busy reports whether a message is queued or unacknowledged.
func (b *broker) busy(ctx context.Context) bool {
	for group := range b.groups {
		if n, err := b.queue.Backlog(ctx, transport.Source{Group: group}); n > 0 || err != nil {
			return true
		}
	}
	return len(b.unanswered) > 0
}

func (w *world) disconnectBroker() (reconnect func()) {
	end := w.disturb(brokerOutage)
	w.locked(func() {
		w.broker.outages++
		w.broker.queue.Disconnect()
	})
	return func() {
		defer end()
		w.locked(func() {
			if w.broker.outages--; w.broker.outages == 0 {
				w.broker.queue.Reconnect()
			}
		})
	}
}

// connection is the transport of one process.
type connection struct{ *process }

func (c connection) Traits() transport.Traits {
	traits := c.broker.queue.Traits()
	if c.durableBroker {
		traits.LocalQueue, traits.BrokerRetry, traits.Competing = "", true, true
	}
	return traits
}

func (c connection) Check(ctx context.Context) error {
	if c.dead.Load() || ctx.Err() != nil {
		return transport.ErrUnavailable
	}
	return c.broker.queue.Check(ctx)
}

func (c connection) Declare(ctx context.Context, src transport.Source) error {
	c.locked(func() { c.broker.groups[src.Group] = true })
	return c.broker.queue.Declare(ctx, src)
}

func (c connection) Send(ctx context.Context, msgs []*transport.Message) []error {
	time.Sleep(c.sendTime)
	if err := c.Check(ctx); err != nil {
		return slices.Repeat([]error{err}, len(msgs))
	}
	errs := make([]error, len(msgs))
	var routed []*transport.Message
	var indexes []int
	for i, m := range msgs {
		switch c.recordSend(ctx, m); {
		case m.Topic == resultTopic && c.optionalResults, m.Topic == draftTopic:
			errs[i] = transport.ErrUnroutable
		case m.Topic == tickTopic && c.deletesSent: // Otherwise the checks require its row.
			c.locked(func() { c.sentTicks = append(c.sentTicks, m.Headers[transport.HeaderScheduledTime]) })
		case m.Topic == timerTopic && c.deletesSent:
			c.locked(func() { c.firedTimers = append(c.firedTimers, transport.Message{ID: m.ID, Body: slices.Clone(m.Body)}) })
		case m.Topic == resultTopic, m.Topic == tickTopic, m.Topic == timerTopic: // Another service consumes it.
		case c.durableBroker:
			c.broker.queue.Inject(m)
		default:
			routed, indexes = append(routed, m), append(indexes, i)
		}
	}
	if len(routed) > 0 {
		for i, err := range c.broker.queue.Send(ctx, routed) {
			errs[indexes[i]] = err
		}
	}
	if c.broker.losingConfirmations.Load() > 0 {
		return slices.Repeat([]error{transport.ErrUnavailable}, len(msgs))
	}
	return errs
}

func (c connection) Receive(ctx context.Context, src transport.Source, deliver func(context.Context, []transport.Delivery)) error {
	if c.dead.Load() {
		return transport.ErrUnavailable
	}
	defer c.locked(func() {
		maps.DeleteFunc(c.broker.unanswered, func(r *receipt, _ bool) bool { return r.source == &src })
	})
	return c.broker.queue.Receive(ctx, src, func(ctx context.Context, batch []transport.Delivery) {
		c.locked(func() {
			for i, inner := range batch {
				batch[i] = c.newReceipt(inner, &src)
			}
		})
		deliver(ctx, batch)
	})
}

func (c connection) newReceipt(inner transport.Delivery, src *transport.Source) transport.Delivery {
	r := &receipt{Delivery: inner, process: c.process, source: src}
	c.broker.unanswered[r] = true
	if src.Retry == nil {
		return r
	}
	i := slices.IndexFunc(c.subscriptions, func(s *subscription) bool { return s.group+".v1" == src.Group })
	if i < 0 { // This is outageSubscription, which has one attempt.
		return &retrier{receipt: r, delivery: &delivery{}, attempt: 1}
	}
	d := c.deliveryTo(c.subscriptions[i], c.messageOf(inner.Message()))
	d.receipts++
	return &retrier{receipt: r, delivery: d, attempt: d.brokerFailures + 1, again: d.receipts > d.brokerFailures+1}
}

// receipt is a transport.Delivery that a killed process cannot answer.
type receipt struct {
	transport.Delivery

	process *process
	source  *transport.Source
}

func (r *receipt) Ack() error { return r.answer(r.Delivery.Ack) }

func (r *receipt) Nack(after time.Duration) error {
	return r.answer(func() error { return r.Delivery.Nack(after) })
}

func (r *receipt) answer(send func() error) error {
	r.process.mu.Lock()
	defer r.process.mu.Unlock()
	if r.process.dead.Load() {
		return errKilled
	}
	delete(r.process.broker.unanswered, r)
	return send()
}

// retrier implements transport.Retrier.
type retrier struct {
	*receipt

	delivery *delivery
	attempt  int
	again    bool
}

func (r *retrier) Attempt() int { return r.attempt }

func (r *retrier) Redelivered() bool { return r.again }

func (r *retrier) Fail(ctx context.Context, reason error) (parked bool, err error) {
	if r.attempt >= r.source.Retry.Attempts {
		return true, r.Park(ctx, reason)
	}
	return false, r.answer(func() error {
		r.delivery.brokerFailures = r.attempt
		return r.Delivery.Nack(r.source.Retry.Wait)
	})
}

func (r *retrier) Park(_ context.Context, reason error) error {
	return r.answer(func() error {
		if d := r.delivery; strings.Contains(reason.Error(), "poison message") && d.crashes() < minCrashes {
			r.process.violateFor(d, wronglyFailed, "it is parked after it ran in %d crashes: %v", d.crashes(), reason)
		}
		r.delivery.parked = true
		return r.Delivery.Ack()
	})
}

package wmadapter

import (
	"context"
	"crypto/sha256"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/internal/util/notify"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// maxPendingAcks limits the acks of a receiver that wait for their messages to come again:
// another instance may have got them.
const maxPendingAcks = 1000

// minAcking is the most acks that are not dealt with and are remembered, unless the
// window is larger: some subscribers never end the context of a message.
const minAcking = 100

// item is one message of a subscription, from its arrival to its ack. Guarded by
// the receiver's mutex, but for what does not change.
type item struct {
	r     *receiver
	topic string
	bytes int // reserved in the window

	wm     *message.Message // the last that came of it
	ignore func() bool      // that its context ends; false: it has
	acked  bool
}

// came is called under the mutex.
func (it *item) came(wm *message.Message) {
	it.wm = wm
	it.ignore = context.AfterFunc(wm.Context(), func() { it.gone(wm) })
}

// key includes the topic header, because one subscription can deliver several topics. It includes
// the body, because other producers can give several messages one id.
func (it *item) key() string {
	sum := sha256.Sum256(it.wm.Payload)
	return it.topic + "\x00" + it.wm.Metadata[transport.HeaderTopic] + "\x00" + idOf(it.wm) + string(sum[:])
}

// message converts the item, and marks it if its topic header contradicts its subscription. With
// Config.Wildcards, any subscription can deliver any of the group's topics.
func (it *item) message() *transport.Message {
	m := incoming(it.wm, it.topic)
	switch {
	case m.Topic == it.topic:
	case !it.r.t.cfg.Wildcards:
		wire.MarkArrival(m.Headers, it.topic)
	case broker.MatchAny(it.r.topics, m.Topic):
	case len(it.r.topics) == 1:
		wire.MarkArrival(m.Headers, it.topic)
	default:
		wire.MarkArrival(m.Headers, unknownWord)
	}
	return m
}

// lost reports whether the subscriber has taken the message back: an ack counts for
// nothing.
func (it *item) lost() bool { return it.wm.Context().Err() != nil }

// returned handles a redelivery after the subscriber's ack deadline. A message that is
// still in flight is not delivered twice, and one that was acked meanwhile is acked now.
func (r *receiver) returned(topic string, wm *message.Message) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	key := (&item{topic: topic, wm: wm}).key()
	it := r.held[key]
	_, ackPending := r.pendingAcks[key]
	switch {
	case r.closed || idOf(wm) == "":
		return false
	case ackPending:
		delete(r.pendingAcks, key)
		it = &item{r: r, topic: topic}
		it.came(wm)
		it.ack()
	case it != nil && it.lost():
		it.came(wm)
	default:
		return false
	}
	return true
}

// gone is called when a message's context has ended, which means that the
// subscriber has dealt with the ack, or has taken the message back.
func (it *item) gone(wm *message.Message) {
	it.r.mu.Lock()
	defer it.r.mu.Unlock()
	if it.acked && it.wm == wm {
		it.r.settle()
	}
}

// ack is called under the mutex.
func (it *item) ack() {
	switch {
	case it.wm.Context().Done() == nil: // the subscriber does not signal completion
	case it.r.acking < max(cap(it.r.window), minAcking) || !it.ignore():
		it.r.acking++
	}
	it.acked = true
	it.wm.Ack() // waits for nothing
}

// settle is called under the mutex, once for each ack that is dealt with.
func (r *receiver) settle() {
	r.acking--
	if r.acking == 0 {
		notify.Signal(r.settled)
	}
}

// again queues a message that was given back.
func (it *item) again() {
	it.r.mu.Lock()
	defer it.r.mu.Unlock()
	if !it.r.closed {
		it.r.queued = append(it.r.queued, it)
		notify.Signal(it.r.arrived)
	}
}

// delivery is one delivery of an item. A nacked item gets a new one.
type delivery struct {
	it  *item
	msg *transport.Message

	answered bool // guarded by the receiver's mutex
}

func (d *delivery) Message() *transport.Message { return d.msg }

// Ack is remembered for the redelivery if the subscriber's deadline has expired.
func (d *delivery) Ack() error {
	return d.answer(func() error {
		it := d.it
		key := it.key()
		if it.r.held[key] == it {
			delete(it.r.held, key)
		}
		<-it.r.window
		it.r.bytes -= it.bytes
		notify.Signal(it.r.freed)
		if !it.lost() {
			it.ack()
			return nil
		}
		if idOf(it.wm) == "" || len(it.r.pendingAcks) >= maxPendingAcks {
			return errNotInFlight
		}
		it.r.pendingAcks[key] = struct{}{}
		return nil
	})
}

// Nack keeps the message's slot during the wait, so a stalled group gets no more.
func (d *delivery) Nack(after time.Duration) error {
	return d.answer(func() error {
		if after <= 0 {
			d.it.r.queued = append(d.it.r.queued, d.it)
			notify.Signal(d.it.r.arrived)
			return nil
		}
		time.AfterFunc(after, d.it.again)
		return nil
	})
}

// answer runs what the first answer means, under the mutex: an ack must not reach
// a subscriber that is being closed.
func (d *delivery) answer(do func() error) error {
	r := d.it.r
	r.mu.Lock()
	defer r.mu.Unlock()
	if d.answered {
		return nil
	}
	if r.closed {
		return errNotInFlight
	}
	d.answered = true
	return do()
}

// end takes no more answers, lets the subscriber deal with the last acks, and
// closes it: a subscriber that is closed right after an ack may forget that. What
// is not answered goes back to the broker thereby.
func (r *receiver) end(ctx context.Context, cancel context.CancelFunc) {
	defer cancel()
	ctx = context.WithoutCancel(ctx)
	close(r.ending)
	r.mu.Lock()
	r.closed = true
	acking := r.acking
	r.mu.Unlock()

	limit := time.NewTimer(r.t.cfg.CloseTimeout)
	defer limit.Stop()
	for acking > 0 {
		select {
		case <-r.settled:
			r.mu.Lock()
			acking = r.acking
			r.mu.Unlock()
		case <-limit.C:
			acking = 0
		}
	}
	limit.Reset(r.t.cfg.CloseTimeout)
	// Close before cancelling, or watermill-sql rolls back the last acks.
	_ = r.t.call(ctx, r.t.cfg.CloseTimeout, "close subscriber", func() error { return r.sub.Close() })
	cancel()
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		r.pumps.Wait()
	}()
	select {
	case <-ended:
	case <-limit.C:
	}
	close(r.over)
	<-ended
}

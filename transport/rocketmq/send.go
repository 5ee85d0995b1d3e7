package rocketmq

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/capbus/gocap/internal/remoting"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// maxBatchBytes limits a batch of several messages.
const maxBatchBytes = 512 << 10

var errBehind = errors.New("an earlier message of its key was not confirmed")

// outgoing is a message on its way to a broker.
type outgoing struct {
	properties, body []byte
	after            *outgoing // the previous message of its key in the Send
	err              error
}

// lane is a sequence of batches, of which each is confirmed before the next is sent.
type lane struct {
	queue remoting.Queue // only its topic is set for messages without a key
	keyed bool
}

// Send implements transport.Transport. Messages with a key wait while the broker of their queue is
// down. Those without one go to any broker.
func (t *Transport) Send(ctx context.Context, msgs []*transport.Message) []error {
	if err := cmp.Or(t.usable(), ctx.Err()); err != nil {
		return broker.AllUnavailable(len(msgs), err)
	}
	type lookup struct {
		placement
		err error
	}
	all := make([]outgoing, len(msgs))
	topics := map[string]lookup{}
	lanes := map[lane][]*outgoing{}
	last := map[[2]string]*outgoing{} // by RocketMQ topic and key
	for i, m := range msgs {
		route := t.routeOf(m.Topic)
		found, known := topics[route.Topic]
		if !known {
			found.placement, found.err = t.require(ctx, route.Topic)
			topics[route.Topic] = found
		}
		properties, invalid := t.properties(m, route.Tag)
		all[i] = outgoing{properties: properties, body: m.Body, err: found.err}
		if invalid != nil {
			all[i].err = broker.Permanent(invalid)
		}
		l := lane{queue: remoting.Queue{Topic: route.Topic}}
		if key := m.Headers[transport.HeaderKey]; key != "" {
			l = lane{found.keys.at(route.Topic, keyHash(key)), true}
			all[i].after = last[[2]string{route.Topic, key}]
			last[[2]string{route.Topic, key}] = &all[i]
		}
		lanes[l] = append(lanes[l], &all[i])
	}
	var sends sync.WaitGroup
	for l, waiting := range lanes {
		sends.Go(func() { t.sendLane(ctx, l, topics[l.queue.Topic].placement, waiting) })
	}
	sends.Wait()
	return t.results(ctx, all)
}

func (t *Transport) sendLane(ctx context.Context, l lane, p placement, waiting []*outgoing) {
	limit := min(maxBatchBytes, t.cfg.MaxMessageBytes, cmp.Or(int(t.brokerLimit.Load()), maxBatchBytes))
	for {
		waiting = slices.DeleteFunc(waiting, func(o *outgoing) bool {
			if o.err == nil && o.after != nil && o.after.err != nil {
				o.err = errBehind
			}
			return o.err != nil
		})
		if len(waiting) == 0 {
			return
		}
		batch, count := nextBatch(waiting, limit)
		var err error
		if l.keyed {
			err = t.sendToQueue(ctx, p, l.queue, batch)
		} else {
			err = t.sendToAny(ctx, p, l.queue.Topic, batch)
		}
		switch {
		case err == nil:
			waiting = waiting[count:]
		case remoting.Is(err, remoting.IllegalMessage) && count > 1:
			limit = len(batch) / 2 // the broker's limit is lower, or one message is at fault
		case remoting.Is(err, remoting.IllegalMessage):
			waiting[0].err = broker.Rejected(err)
		default:
			for _, o := range waiting {
				o.err = err
			}
		}
	}
}

// nextBatch encodes the first message, and the following ones that fit.
func nextBatch(waiting []*outgoing, limit int) (batch []byte, count int) {
	size := 0
	for _, o := range waiting {
		next := storedSize(o.properties, o.body)
		if count > 0 && size+next > limit {
			break
		}
		size += next
		count++
	}
	batch = make([]byte, 0, size)
	for _, o := range waiting[:count] {
		batch = remoting.AppendMessage(batch, o.properties, o.body)
	}
	return batch, count
}

func (t *Transport) sendToQueue(ctx context.Context, p placement, q remoting.Queue, batch []byte) error {
	if p.keysErr != nil {
		return fmt.Errorf("the name server's entry %s in namespace %s: %w", q.Topic, keyNamespace, p.keysErr)
	}
	b := p.broker(q.Broker)
	if q.ID >= b.WriteQueues {
		return fmt.Errorf("queue %s of the message's key is not writable; if it was removed, see docs/rocketmq.md#order", q)
	}
	return t.sendBatch(ctx, b.Addr, q, batch)
}

// sendToAny takes the queues in turn, and tries the other brokers after a failure.
func (t *Transport) sendToAny(ctx context.Context, p placement, topic string, batch []byte) (err error) {
	turn := t.turn.Add(1)
	for untried := (keyQueues{}).with(p.brokers); len(untried) > 0; {
		q := untried.at(topic, turn)
		if err = t.sendBatch(ctx, p.broker(q.Broker).Addr, q, batch); err == nil || ctx.Err() != nil {
			return err
		}
		untried = slices.DeleteFunc(untried, func(b brokerQueues) bool { return b.broker == q.Broker })
	}
	return cmp.Or(err, fmt.Errorf("topic %s has no writable queue", topic))
}

// sendBatch tries a second connection if the first was lost, because the outbox would wait much longer.
func (t *Transport) sendBatch(ctx context.Context, addr string, q remoting.Queue, batch []byte) (err error) {
	for range 2 {
		var conn *remoting.Conn
		if conn, err = t.sending.Get(ctx, addr); err != nil {
			break
		}
		if err = conn.Send(ctx, q, batch); err == nil {
			return nil
		}
		if conn.Err() == nil {
			break
		}
	}
	t.directory.expire(q.Topic)
	return fmt.Errorf("queue %s: %w", q, err)
}

// results classifies the errors. The failure of one broker or topic must not open the circuit breaker.
func (t *Transport) results(ctx context.Context, all []outgoing) []error {
	outage := sync.OnceValue(func() bool {
		stored := slices.ContainsFunc(all, func(o outgoing) bool { return o.err == nil })
		return ctx.Err() != nil || !stored && t.Check(ctx) != nil
	})
	errs := make([]error, len(all))
	for i, o := range all {
		switch {
		case o.err == nil || errors.Is(o.err, transport.ErrRejected):
			errs[i] = o.err
		case remoting.Is(o.err, remoting.SystemBusy, remoting.FlowControl):
			errs[i] = broker.Throttled(o.err)
		case outage():
			errs[i] = broker.Unavailable(o.err)
		default:
			errs[i] = broker.Busy(o.err)
		}
	}
	return errs
}

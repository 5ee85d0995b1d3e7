package rabbitmq

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/capbus/gocap/transport"
)

// KeyRunLimit implements transport.KeyRunLimiter.
func (t *Transport) KeyRunLimit(first *transport.Message) int {
	if !t.cfg.UnlimitedQuorumQueues || t.shared.refusedInRun.Load() != nil || !t.cfg.routesByKey(first.Topic) {
		return 1
	}
	return math.MaxInt
}

// sendInOrder publishes the first messages on one channel, for Config.UnlimitedQuorumQueues.
//
// A channel numbers its messages for each quorum queue, and the queue accepts no gap, even across
// a leader change. Apart from a length limit, a message is nacked only if the channel cannot
// register with the queue. So the first message is confirmed before the others are published: it
// registers the channel, and shows that the topic has a queue.
//
// If the broker closes the channel for a message, it discards the later ones. Those without a
// confirmation get no result.
func (t *Transport) sendInOrder(ctx context.Context, c *conn, msgs []*transport.Message) (errs []error) {
	if t.KeyRunLimit(msgs[0]) == 1 {
		return nil
	}
	window := t.encode(c, msgs[:min(len(msgs), t.cfg.Window)])
	first := window[0]
	if i := slices.IndexFunc(window, func(o *outgoing) bool { return o.done || o.exchange != first.exchange || o.key != first.key }); i >= 0 {
		window = window[:i]
	}
	if len(window) == 0 {
		return nil
	}
	t.shared.publish.sendBehindFirst(ctx, window, t.cfg.declareExchange)
	if slices.ContainsFunc(window[1:], func(o *outgoing) bool { return errors.Is(o.err, errNacked) }) || overtookReturned(window) {
		t.shared.refusedInRun.Store(new(msgs[0].Topic))
	}
	for _, o := range window {
		if !o.done {
			break
		}
		errs = append(errs, o.err)
	}
	return errs
}

// routesByKey reports whether a topic's exchange is known to route all its messages alike. A headers
// exchange can return one message and deliver the next.
func (c Config) routesByKey(topic string) bool {
	exchange := c.publishRoute(topic).Exchange
	kind, routed := c.routeExchange(exchange)
	if !routed || kind == "" && exchange == c.exchangeLabel() {
		kind = c.AMQP.Exchange.Type
	}
	return exchange == "" || kind == "topic" || kind == "direct" || kind == "fanout"
}

// overtookReturned reports whether a message was stored after a returned one, as can happen if the
// exchange forwards to a headers exchange.
func overtookReturned(window []*outgoing) bool {
	i := slices.IndexFunc(window, func(o *outgoing) bool { return errors.Is(o.err, transport.ErrUnroutable) })
	return i >= 0 && slices.ContainsFunc(window[i:], func(o *outgoing) bool { return o.done && o.err == nil })
}

// sendBehindFirst publishes a window's first message and, once that is confirmed, the others.
func (p *publisher) sendBehindFirst(ctx context.Context, w []*outgoing, declare exchanges) {
	first := w[0]
	l, err := p.acquire(ctx)
	if err == nil {
		defer p.release(ctx, l)
		err = p.declare(ctx, l.conn, w, declare)
	}
	if err != nil {
		first.answer(unavailable(err))
	}
	if first.done {
		return
	}
	// The messages that a closed channel leaves open are sent again one by one, which finds the cause.
	if l.run(ctx, w[:1], p.cfg.ConfirmTimeout) == nil && first.err == nil {
		_ = l.run(ctx, w[1:], p.cfg.ConfirmTimeout)
	}
}

func (t *Transport) keyRunRisks() []string {
	topic := t.shared.refusedInRun.Load()
	if topic == nil {
		return nil
	}
	return []string{fmt.Sprintf("RabbitMQ refused a message within a key run of topic %s, so later ones may have overtaken it, and each message "+
		"is now confirmed before the next; if a queue is classic, has a length limit or is bound by headers, unset rabbitmq.Config.UnlimitedQuorumQueues", *topic)}
}

// declaresLimitedQueues reports whether the transport's own queues contradict UnlimitedQuorumQueues.
func (c Config) declaresLimitedQueues() bool {
	args := c.AMQP.Queue.Arguments
	quorum := c.Queue == Quorum
	if c.WatermillQueues {
		quorum = args["x-queue-type"] == "quorum"
	}
	return c.Queue != AsIs && (!quorum || args["x-max-length"] != nil || args["x-max-length-bytes"] != nil)
}

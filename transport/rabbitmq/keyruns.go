package rabbitmq

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/capbus/gocap/transport"
)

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
	if t.shared.nackedInRun.Load() != nil {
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
	if slices.ContainsFunc(window[1:], func(o *outgoing) bool { return errors.Is(o.err, errNacked) }) {
		t.shared.nackedInRun.Store(new(msgs[0].Topic))
	}
	for _, o := range window {
		if !o.done {
			break
		}
		errs = append(errs, o.err)
	}
	return errs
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
	topic := t.shared.nackedInRun.Load()
	if topic == nil {
		return nil
	}
	return []string{fmt.Sprintf("RabbitMQ nacked a message within a key run of topic %s, so later ones may have overtaken it, and each message "+
		"is now confirmed before the next; if a queue is classic or has a length limit, unset rabbitmq.Config.UnlimitedQuorumQueues", *topic)}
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

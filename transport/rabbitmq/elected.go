package rabbitmq

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/internal/backoff"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// On a queue without x-single-active-consumer, an ordered group keeps its order by being the only
// consumer. The broker's count of consumers ensures that, and the election keeps the instances from
// trying at once. Quorum queues ignore the flag "exclusive". Consuming is no way to probe either,
// because each close counts towards the delivery limit of the prefetched messages.

var (
	errNoElection = errors.New("without x-single-active-consumer, an Ordered group must elect its receiver (transport.Source.Elect); " +
		"use a storage that implements storage.Metadata")
	errOtherConsumer = errors.New("the queue has another consumer, so the ordered group waits until that has stopped")
	errNotCounted    = errors.New("the broker does not count the queue's new consumer")
)

// needsElection reports whether the broker may deliver an ordered source to several consumers.
func (q queueSpec) needsElection(src transport.Source) bool {
	single, _ := q.args[argSingleActive].(bool)
	return src.Ordered && !single
}

// quietPeriod is how long a queue must have had no consumer. In that time, the last one finishes
// or returns its messages, or reconnects.
func (c Config) quietPeriod() time.Duration { return min(3*time.Second, c.RefreshInterval) }

// receiveElected declares the group again, because the election may have taken days.
func (t *Transport) receiveElected(ctx context.Context, src transport.Source, deliver func(context.Context, []transport.Delivery)) error {
	r, err := t.newReceiver(ctx, src)
	if err != nil {
		return err
	}
	if r.queues.Load().main.needsElection(src) {
		r.consumers = &consumerCounter{conn: r.conn, queue: r.queue, quiet: t.cfg.quietPeriod()}
		defer r.consumers.close(ctx)
		if err := r.consumers.awaitNone(ctx, src); err != nil {
			return classify(errQueue(r.queue, err))
		}
		r.coverReturns(r.consumers.ready)
	}
	return r.receive(ctx, deliver)
}

// consumerCounter polls the number of a queue's consumers. It is not safe for concurrent use.
type consumerCounter struct {
	conn  *conn
	queue string
	quiet time.Duration
	ch    *amqp091.Channel // nil at first, and after an error
	ready int              // messages that waited at the last count
}

// awaitNone returns once the queue has had no consumer for the quiet period.
func (c *consumerCounter) awaitNone(ctx context.Context, src transport.Source) error {
	var wait broker.Wait
	defer wait.End()
	var since time.Time
	for {
		switch n, err := c.count(ctx); {
		case err != nil:
			return err
		case n > 0:
			since = time.Time{}
			wait.Begin(src, fmt.Sprintf("queue %s has another consumer, which would overtake the ordered messages; stop the old instances", c.queue))
		case since.IsZero():
			since = time.Now()
		case time.Since(since) >= c.quiet:
			return nil
		}
		if !c.sleep(ctx) {
			return context.Cause(ctx)
		}
	}
}

// confirmAlone is called between the start of the consumer and its first delivery. A quorum queue
// reports no consumers if its leader is slow to answer.
func (c *consumerCounter) confirmAlone(ctx context.Context) error {
	for begun := time.Now(); ; {
		switch n, err := c.count(ctx); {
		case err != nil || n == 1:
			return err
		case n > 1:
			return errOtherConsumer
		case time.Since(begun) >= callTimeout || !c.sleep(ctx):
			return errNotCounted
		}
	}
}

// watch calls lose if a second consumer appears. The receiver notices a lost queue or connection itself.
func (c *consumerCounter) watch(ctx context.Context, lose func(error)) {
	for c.sleep(ctx) {
		if c.conn.abandoned.Load() > 0 { // more requests that hang would close the connection of all groups
			continue
		}
		if n, _ := c.count(ctx); n > 1 {
			lose(errOtherConsumer)
		}
	}
}

// sleep varies its time, so that services with separate databases do not collide repeatedly.
func (c *consumerCounter) sleep(ctx context.Context) bool {
	return backoff.Sleep(ctx, c.quiet/12+rand.N(c.quiet/12+1)) //nolint:gosec // not a secret
}

func (c *consumerCounter) count(ctx context.Context) (int, error) {
	var q amqp091.Queue
	ch := c.ch
	c.ch = nil
	err := c.conn.do(ctx, func() (err error) {
		if ch == nil {
			if ch, err = c.conn.Channel(); err != nil {
				return err
			}
		}
		q, err = ch.QueueDeclarePassive(c.queue, true, false, false, false, nil) // a refusal closes the channel
		return err
	}, func() {
		if ch != nil {
			_ = ch.Close()
		}
	})
	if err != nil {
		return 0, err
	}
	c.ch, c.ready = ch, q.Messages
	return q.Consumers, nil
}

func (c *consumerCounter) close(ctx context.Context) {
	if c.ch != nil {
		_ = c.conn.do(ctx, c.ch.Close, nil) // it fails only if the channel is lost
	}
}

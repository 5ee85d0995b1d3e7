package pulsar

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	pulsargo "github.com/apache/pulsar-client-go/pulsar"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

const (
	// never is an interval for periodic work that the client cannot switch off.
	never = 100 * 365 * 24 * time.Hour
	// subscribeTimeout allows for answers that wait behind prefetched messages.
	subscribeTimeout = 3 * broker.Timeout
	// maxFetchBytes is the size at which a fetch takes no more prefetched messages.
	maxFetchBytes = 8 << 20
)

// receiver is one call of Receive. It has a client of its own, so that its prefetched messages delay
// nobody else, and a consumer for each partition: if the client fails to add a partition by
// itself, it silently closes the consumers of all others.
type receiver struct {
	t        *Transport
	src      transport.Source
	conn     *connection
	prefetch *prefetch
	messages chan pulsargo.ConsumerMessage
	fail     context.CancelCauseFunc

	mu        sync.Mutex
	consumers map[string]pulsargo.Consumer          // by partition
	acks      map[pulsargo.Consumer]*sync.WaitGroup // the acknowledgements in flight
}

// Receive implements transport.Transport. It returns an error when a broker drops one of its
// consumers, which also happens when a topic moves to another broker. It also does if it has
// prefetched 64 MiB, and later calls for the group then prefetch fewer messages.
func (t *Transport) Receive(ctx context.Context, src transport.Source, deliver func(context.Context, []transport.Delivery)) error {
	if err := t.checkSource(src); err != nil {
		return err
	}
	running, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	defer context.AfterFunc(t.closed, func() { fail(broker.ErrClosed) })()
	p := t.newPrefetch(src.Group, src.Window)
	r := &receiver{
		t: t, src: src, conn: t.newConnection(subscribeTimeout), prefetch: p, fail: fail,
		messages: make(chan pulsargo.ConsumerMessage, max(1, p.queueSize(p.sized, 1)/2)), consumers: map[string]pulsargo.Consumer{},
		acks: map[pulsargo.Consumer]*sync.WaitGroup{},
	}
	r.conn.dropped = func() { fail(fmt.Errorf("the broker has closed a consumer: %w", errDisconnected)) }
	err := r.run(running, deliver)
	if ctx.Err() != nil {
		return nil
	}
	return classify(err)
}

func (r *receiver) run(ctx context.Context, deliver func(context.Context, []transport.Delivery)) error {
	if err := r.open(ctx); err != nil {
		last, cancel := context.WithTimeout(context.WithoutCancel(ctx), broker.StopTimeout)
		defer cancel()
		r.release(last, nil)
		return err
	}
	spellings, _ := r.t.spellings(r.src.Topics) // checkSource has accepted them
	decode := func(m pulsargo.ConsumerMessage) *transport.Message { return r.t.decode(m, spellings) }
	loop := broker.Receiver[pulsargo.ConsumerMessage]{
		Fetch: r.fetch, Decode: decode, Ack: r.ack, Release: r.release,
		Maintain: r.maintain, MaintainInterval: r.t.cfg.RefreshInterval,
	}
	if r.t.cfg.Topic != "" {
		loop.Patterns = func(ctx context.Context) ([]string, error) { return r.t.groupPatterns(ctx, r.src.Group) }
	}
	return loop.Run(ctx, r.src, deliver)
}

func (r *receiver) open(ctx context.Context) error {
	if r.t.admin != nil { // subscribing alone would hide that a subscription was deleted
		if err := r.t.declare(ctx, r.src, r.t.sourceTopics(r.src)); err != nil {
			return err
		}
	}
	return cmp.Or(concurrently(r.t.sourceTopics(r.src), func(topic string) error {
		partitions, err := r.t.conn.partitions(ctx, r.t.fullName(topic))
		if err != nil {
			return fmt.Errorf("look up %s: %w", topic, err)
		}
		return r.subscribe(ctx, partitions)
	})...)
}

// subscribe adds the missing consumers.
func (r *receiver) subscribe(ctx context.Context, partitions []string) error {
	arrived := func(m pulsargo.ConsumerMessage) {
		if !r.prefetch.arrived(m, len(partitions)) {
			r.fail(errLargeMessages)
		}
	}
	return cmp.Or(concurrently(partitions, func(partition string) error {
		r.mu.Lock()
		known := r.consumers[partition] != nil
		r.mu.Unlock()
		if known {
			return nil
		}
		options := consumerOptions(partition, escape(r.src.Group), r.src.Ordered)
		options.MessageChannel = r.messages
		options.ReceiverQueueSize = r.prefetch.queueSize(r.prefetch.sized, len(partitions))
		// A consumer that reconnects drops a part of its queue, so later messages could pass earlier ones.
		// It would also create a deleted subscription again, and so hide the loss.
		lost := func(cause error) {
			r.fail(fmt.Errorf("the consumer of %s has ended: %w", partition, r.conn.problem.explain(cause)))
		}
		options.BackOffPolicyFunc = onDisconnect(func() { lost(errDisconnected) })
		options.MaxReconnectToBroker = new(uint(0))
		options.Interceptors = pulsargo.ConsumerInterceptors{listener{arrived: arrived, lost: lost}}
		consumer, err := call(ctx, r.conn, func(client pulsargo.Client) (pulsargo.Consumer, error) { return client.Subscribe(options) })
		if err != nil {
			return fmt.Errorf("subscribe to %s: %w", partition, err)
		}
		r.mu.Lock()
		defer r.mu.Unlock()
		r.consumers[partition] = consumer
		return nil
	})...)
}

// listener is told when a message reaches the client's queue, and when the client closes a consumer by itself.
type listener struct {
	arrived func(pulsargo.ConsumerMessage)
	lost    func(cause error)
}

func (l listener) OnConsumerClose(_ pulsargo.Consumer, cause error) {
	if cause != nil {
		l.lost(cause)
	}
}

func (l listener) BeforeConsume(m pulsargo.ConsumerMessage)                 { l.arrived(m) }
func (listener) OnAcknowledge(pulsargo.Consumer, pulsargo.MessageID)        {}
func (listener) OnNegativeAcksSend(pulsargo.Consumer, []pulsargo.MessageID) {}

func (r *receiver) fetch(ctx context.Context, limit int) (batch []pulsargo.ConsumerMessage, _ error) {
	select {
	case m := <-r.messages:
		batch = append(batch, m)
	case <-ctx.Done():
	}
	for bytes := 0; len(batch) < limit && bytes < maxFetchBytes && len(r.messages) > 0; {
		m := <-r.messages
		batch = append(batch, m)
		bytes += len(m.Payload())
	}
	for _, m := range batch {
		r.prefetch.taken(m)
	}
	return batch, context.Cause(ctx) // nothing counts that came after a disconnection
}

// ack does not insist on the broker's answer, which on a slow link waits behind prefetched
// messages. An acknowledgement is lost only with its connection, and then the receiver ends.
func (r *receiver) ack(ctx context.Context, messages []pulsargo.ConsumerMessage) error {
	ids := map[pulsargo.Consumer][]pulsargo.MessageID{}
	for _, m := range messages {
		ids[m.Consumer] = append(ids[m.Consumer], m.ID())
	}
	results := make(chan error, len(ids))
	for consumer, list := range ids {
		r.acksOf(consumer).Go(func() { results <- consumer.AckIDList(list) })
	}
	for range ids {
		select {
		case err := <-results:
			if failures, ok := errors.AsType[pulsargo.AckError](err); ok {
				for _, cause := range failures {
					return cause // they are all the same
				}
			} else if err != nil {
				return err
			}
		case <-ctx.Done():
			if errors.Is(ctx.Err(), context.DeadlineExceeded) {
				return nil
			}
			return context.Cause(ctx)
		}
	}
	return nil
}

// acksOf returns the group of a consumer's acknowledgements in flight.
func (r *receiver) acksOf(consumer pulsargo.Consumer) *sync.WaitGroup {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.acks[consumer] == nil {
		r.acks[consumer] = new(sync.WaitGroup)
	}
	return r.acks[consumer]
}

// maintain adds new partitions, and ends the receiver if its patterns must be recorded again. A
// lookup that fails does not end it, because its consumers may still work.
func (r *receiver) maintain(ctx context.Context) error {
	if r.t.cfg.Topic != "" {
		recorded, err := r.t.groupPatterns(ctx, r.src.Group)
		missing := slices.ContainsFunc(r.src.Topics, func(pattern string) bool { return !slices.Contains(recorded, pattern) })
		if missing && (err == nil || isMissing(err)) {
			return fmt.Errorf("the group's patterns were deleted from %s", r.t.patternsTopic())
		}
	}
	return cmp.Or(concurrently(r.t.sourceTopics(r.src), func(topic string) error {
		if partitions, err := r.t.conn.partitions(ctx, r.t.fullName(topic)); err == nil {
			return r.subscribe(ctx, partitions)
		}
		return nil
	})...)
}

// release closes the consumers, whereupon the broker redelivers what they have not acknowledged.
// Each first finishes its acknowledgements, which the client's timeout limits: the client neither
// sends nor answers one that is queued behind the request to close.
func (r *receiver) release(ctx context.Context, _ []pulsargo.ConsumerMessage) {
	r.mu.Lock()
	for _, consumer := range r.consumers {
		r.conn.start(func() {
			r.acksOf(consumer).Wait()
			consumer.Close()
		})
	}
	for _, acks := range r.acks {
		r.conn.start(acks.Wait) // the client also closes a consumer that subscribe stopped waiting for
	}
	r.mu.Unlock()
	r.conn.close(ctx)
}

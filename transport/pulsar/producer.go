package pulsar

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	pulsargo "github.com/apache/pulsar-client-go/pulsar"

	"github.com/capbus/gocap/transport/internal/broker"
)

const (
	// maxBatch is small, because a whole batch goes to one consumer of a group.
	maxBatch = 100
	// idleTimeout is how long an unused producer stays open.
	idleTimeout = 10 * time.Minute
)

var (
	errDisconnected = errors.New("disconnected from the broker")
	errUnsubscribed = errors.New("the topic has lost its subscriptions")
	errUnconfirmed  = errors.New("no confirmation in time")
)

// producers has a producer for each partition in use.
type producers struct {
	shared *shared

	mu   sync.Mutex
	open map[string]*producer
}

// A producer ends at its first failure. It never reconnects, so nothing is stored long after Send
// has reported a failure, and the next Send learns the broker's reason.
type producer struct {
	conn    *connection
	timeout time.Duration
	life    context.Context //nolint:containedctx // it outlasts the Send that creates it
	end     context.CancelCauseFunc
	ready   chan struct{} // closed once client may be used
	client  pulsargo.Producer
	opened  time.Time
	// The client panics if it is closed during a call, so calls hold this lock for reading.
	using sync.RWMutex

	mu       sync.Mutex
	pending  int         // messages without a result
	watchdog *time.Timer // ends the producer when it is stuck or idle
}

// get returns the producer of a partition, which expects n more messages.
func (ps *producers) get(partition string, n int) *producer {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	p := ps.open[partition]
	if p == nil || p.life.Err() != nil {
		// The timeout allows for the largest message on a link of about 10 Mbit/s.
		timeout := broker.Timeout + time.Duration(ps.shared.cfg.MaxMessageBytes>>20)*time.Second
		p = &producer{conn: ps.shared.conn, timeout: timeout, ready: make(chan struct{})}
		p.life, p.end = context.WithCancelCause(ps.shared.closed)
		p.watchdog = time.AfterFunc(timeout, func() { p.end(errUnconfirmed) })
		ps.open[partition] = p
		p.conn.start(func() { // after Close, its life has already ended
			p.run(ps.shared, partition)
			ps.remove(partition, p)
		})
	}
	p.count(n)
	return p
}

func (ps *producers) remove(partition string, p *producer) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if ps.open[partition] == p {
		delete(ps.open, partition)
	}
}

func (p *producer) run(s *shared, partition string) {
	defer p.watchdog.Stop()
	client, err := p.conn.client()
	if err == nil {
		p.client, err = client.CreateProducer(pulsargo.ProducerOptions{
			Topic: partition,
			// The default batches mix keys, which breaks the order of a Key_Shared subscription.
			BatcherBuilderType: pulsargo.KeyBasedBatchBuilder, BatchingMaxMessages: maxBatch,
			// The client leaves the headers of a batch's first and last message out of its size.
			BatchingMaxSize:         uint(min(128<<10, s.cfg.MaxMessageBytes/4)),
			BatchingMaxPublishDelay: never, PartitionsAutoDiscoveryInterval: never, SendTimeout: -1,
			MaxReconnectToBroker: new(uint(0)), BackOffPolicyFunc: onDisconnect(func() { p.end(errDisconnected) }),
		})
	}
	if err != nil {
		p.end(withCode(err))
		return
	}
	p.opened = time.Now()
	close(p.ready)
	<-p.life.Done()
	p.using.Lock()
	defer p.using.Unlock()
	p.client.Close()
}

// count changes the number of pending messages. Only progress postpones their timeout.
func (p *producer) count(change int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	before := p.pending
	p.pending += change
	switch {
	case p.pending == 0:
		p.watchdog.Reset(idleTimeout)
	case before == 0 || change < 0:
		p.watchdog.Reset(p.timeout)
	}
}

type confirmation struct {
	index int
	err   error
}

// A producerCheck returns an error if a producer that was opened at a time must not be used.
type producerCheck func(opened time.Time) error

// enqueue passes messages to the client, and sends its last batch.
func (p *producer) enqueue(msgs []*pulsargo.ProducerMessage, check producerCheck, confirmations chan<- confirmation) {
	select {
	case <-p.ready:
		if err := check(p.opened); err != nil {
			p.end(err)
		}
	case <-p.life.Done():
	}
	p.using.RLock()
	defer p.using.RUnlock()
	if p.life.Err() != nil {
		return
	}
	for i, m := range msgs {
		p.client.SendAsync(p.life, m, func(_ pulsargo.MessageID, _ *pulsargo.ProducerMessage, err error) {
			if err == nil || p.life.Err() == nil { // otherwise the cause of the end says more
				confirmations <- confirmation{i, err}
				p.count(-1)
			}
		})
	}
	_ = p.client.FlushWithCtx(p.life) // each message gets its own result
}

// publish sends messages to a partition, and returns their results.
func (ps *producers) publish(ctx context.Context, partition string, msgs []*pulsargo.ProducerMessage, check producerCheck) []error {
	p := ps.get(partition, len(msgs))
	confirmations := make(chan confirmation, len(msgs))
	p.conn.start(func() { p.enqueue(msgs, check, confirmations) })
	errs := make([]error, len(msgs))
	confirmed := make([]bool, len(msgs))
	var cause error
	for left := len(msgs); left > 0 && (cause == nil || len(confirmations) > 0); {
		select {
		case c := <-confirmations:
			confirmed[c.index] = true
			if c.err != nil {
				errs[c.index] = broker.Rejected(c.err) // the client refuses only what is too large for the broker
			}
			left--
		case <-p.life.Done():
			cause = context.Cause(p.life)
		case <-ctx.Done():
			cause = context.Cause(ctx)
		}
	}
	if cause != nil {
		cause = ps.shared.sendError(ctx, fmt.Errorf("send to %s: %w", partition, p.conn.problem.explain(cause)))
	}
	for i := range errs {
		if !confirmed[i] {
			errs[i] = cause
		}
	}
	return errs
}

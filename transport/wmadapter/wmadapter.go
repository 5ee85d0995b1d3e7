// Package wmadapter turns any Watermill message.Publisher and message.Subscriber into
// a transport. It is tested with gochannel, watermill-amqp, watermill-sql,
// watermill-nats and watermill-kafka; docs/watermill.md lists the limits of each.
//
// Prefer a native transport where this module has one. Watermill's interfaces do not
// report whether a message was routed, rejected or lost, and most subscribers deliver
// one message at a time.
//
// # Messages
//
// The UUID is the message id, the metadata are the headers, including cap-msg-id and
// cap-msg-name, and the payload is the body. For a foreign message without these
// headers, the id is the UUID and the topic is the one that was subscribed to. If that
// is a pattern, its wildcards become "unknown"; if the group also has other topics,
// the whole topic is "unknown". A message without id, metadata and payload is
// acknowledged and dropped: watermill-amqp produces one when a queue is deleted.
//
// # Sending
//
// A message counts as stored when Publish returns nil, so the Publisher must wait for the
// broker's confirmation. Config.Routing, Config.KeepsLog or Config.AllowLoss must say
// what becomes of a message without a subscriber.
// Config.Outcome classifies errors. Without it, an error counts as an attempt only if
// the message fails repeatedly while others are published. Network errors and
// timeouts never count; a panic always does.
//
// # Receiving
//
// A group has one subscription per topic. Acknowledgements go to the subscriber. Its
// Nack is never called, because it causes a tight loop with some brokers and stops
// the queue with others: a nacked message is redelivered from memory, and returns to
// the broker when Receive ends. If the subscriber's ack deadline expires and it
// redelivers the message to the same receiver, it remains the same delivery, and an
// acknowledgement made in between counts. The deadline can therefore be short.
//
// # Timeouts
//
// Every call into a Publisher or Subscriber has a timeout, after which its goroutine
// is abandoned. At most Config.Publishers calls of Publish and 100 other calls can be
// outstanding; further calls fail.
package wmadapter

import (
	"context"
	"fmt"
	"sync/atomic"

	"github.com/capbus/gocap/transport"
)

// Transport wraps a Watermill Publisher and Subscribers. It is safe for concurrent use.
// Close it after the bus has stopped.
type Transport struct {
	cfg       Config
	given     Config
	slots     chan struct{} // calls of Publish
	abandoned atomic.Int64  // other calls that have not returned
	successes atomic.Int64  // calls of Publish that have succeeded
	suspects  suspects
	closed    atomic.Bool
}

var _ transport.Transport = (*Transport)(nil)

// New returns a Transport. It does not check the configuration; see Validate.
func New(cfg Config) *Transport {
	full := cfg.withDefaults()
	return &Transport{cfg: full, given: cfg, slots: make(chan struct{}, max(full.Publishers, 1))}
}

// Validate returns every problem of the configuration.
func (t *Transport) Validate() error { return t.given.validate() }

// Traits reflects the configuration. Ordered and SingleActive are always false, because
// each topic has its own subscription.
func (t *Transport) Traits() transport.Traits { return t.cfg.traits() }

// Check calls Config.Check, bounded by ctx and Config.SubscribeTimeout.
func (t *Transport) Check(ctx context.Context) error {
	if t.closed.Load() {
		return errClosed
	}
	if t.cfg.Check == nil {
		return nil
	}
	ctx, cancel := context.WithTimeoutCause(ctx, t.cfg.SubscribeTimeout, errTimeout)
	defer cancel()
	if err := t.call(ctx, t.cfg.SubscribeTimeout, "check", func() error { return t.cfg.Check(ctx) }); err != nil {
		return unavailable(err)
	}
	return nil
}

// Close closes the Publisher and waits for that, at most Config.CloseTimeout.
// Receives end with their contexts.
func (t *Transport) Close() error {
	if t.closed.Swap(true) || t.cfg.Publisher == nil {
		return nil
	}
	ctx := context.Background() //nolint:forbidigo // Close takes no context; the time bounds it
	if err := t.call(ctx, t.cfg.CloseTimeout, "close publisher", t.cfg.Publisher.Close); err != nil {
		return fmt.Errorf("wmadapter: %w", err)
	}
	return nil
}

// String names technology and destination.
func (t *Transport) String() string { return fmt.Sprintf("%s %s", t.cfg.Name, t.cfg.Destination) }

// GoString is like String, so printing does not expose the Publisher's settings.
func (t *Transport) GoString() string { return t.String() }

// Package rabbitmq is a transport for RabbitMQ with the wire format of the .NET
// library CAP: a topic exchange, one queue per group and string headers. It is tested
// with RabbitMQ 3.10 and 4.2.
//
// FromWatermill accepts a watermill-amqp configuration with its names, arguments,
// Marshaler and TopologyBuilder, and a Transport is also a message.Publisher. The
// package manages connections, confirmations and acknowledgements itself, because an
// outbox needs the outcome of each message.
//
// # Publishing
//
// Messages are persistent, mandatory and confirmed, in windows of hundreds on a few
// channels. A message that is not confirmed has one of these errors:
//
//   - transport.ErrUnroutable: no queue is bound to the topic;
//   - transport.ErrBusy: a queue is full or unreachable, the confirmation timed out,
//     or the user may not publish to the topic;
//   - transport.ErrUnavailable: the connection was lost, or the broker blocks
//     publishing;
//   - transport.ErrRejected: the message is invalid, for example too large. Only this
//     counts as an attempt.
//
// # Topology
//
// Publishing declares the exchange; a group declares its queue and adds bindings.
// Nothing is unbound or deleted automatically; see Unbind. Queues are quorum queues
// unless Config.Queue says otherwise. An existing queue or exchange with different
// settings causes an error that names the difference.
//
// From RabbitMQ 4 on, a quorum queue drops a message after 20 requeues by default.
// This package declares queues without that limit. On existing queues that may have
// one, it republishes a message instead of requeueing it repeatedly. An ordered group
// cannot do that, so Audit reports its repeatedly interrupted deliveries, and Receive
// fails before the default limit would drop one; see Config.NoDeliveryLimit.
//
// # Broker retry
//
// A Source with Retry needs no inbox. A failed message waits in "<queue>.retry" and
// returns to the queue. After the last attempt it is parked in "<queue>.dlq" with the
// reason; see Unpark. With quorum queues no step loses a message. Classic queues can
// lose one if the broker stops while moving it. docs/broker-retry.md describes retries
// with AsIs.
//
// # Connections
//
// One connection publishes and one consumes, because during an alarm the broker stops
// reading from connections that publish. Both are opened, and reopened, on demand. An
// unreachable broker causes transport.ErrUnavailable, never a failed start. The consuming
// connection asks for a heartbeat of 4 s, unless the URL or Config.AMQP sets one, so that
// the broker replaces a lost receiver within 15 s.
//
// A custom amqp091.Authentication in Config.AMQP is asked for each connection. If its password
// is an OAuth 2 token (a JWT), it is also asked before that expires, and the open connections
// continue with the new token.
package rabbitmq

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// Transport connects to RabbitMQ on demand. All methods may be called concurrently.
// Close it after the bus has stopped.
//
// It publishes and consumes on separate connections, because an alarm blocks a publishing connection,
// and would block acknowledgements too. Each send has its own channel, which confines an unknown
// outcome to one batch.
type Transport struct {
	cfg    Config
	given  Config
	shared *shared

	hasVersion bool // it is a result of ForVersion
}

// shared is what the transports of all versions have together.
type shared struct {
	publish *publisher
	consume *link
	queues  sync.Map // queue to its group
	windows sync.Map // queue to the window that its bodies allow
	risks   sync.Map // queue to its latest risk

	lastingQueues     sync.Map // set of the declared queues whose disappearance is a loss
	missingQueues     sync.Map // set of the lasting queues that were not found, and are yet to be created again
	lostConsumers     sync.Map // queue with a single active consumer to when its receiver lost the connection
	probedQueues      sync.Map // set of the existing queues in which probeQueue has found nothing
	watermillQueues   sync.Map // see noteWatermillQueues
	orderRisks        sync.Map // set of sentences about ordered groups
	auditor           broker.Auditor
	withoutProperties atomic.Pointer[string] // the first topic for which lacksProperties was true
	refusedInRun      atomic.Pointer[string] // a topic that has disproved Config.UnlimitedQuorumQueues
}

// own keeps two groups from one queue, where they would take messages from each
// other.
func (s *shared) own(queue, group string) error {
	if other, there := s.queues.LoadOrStore(queue, group); there && other != group {
		return fmt.Errorf("rabbitmq: groups %q and %q would share the queue %q; Config.Queues or AMQP.Queue.GenerateName must give each group its own", group, other, queue)
	}
	return nil
}

var (
	_ transport.Transport = (*Transport)(nil)
	_ transport.Auditor   = (*Transport)(nil)
	_ transport.Declarer  = (*Transport)(nil)
	_ transport.Versioned = (*Transport)(nil)
	_ transport.Retrier   = (*retried)(nil)
	_ message.Publisher   = (*Transport)(nil)
)

// New returns a Transport for version v1; a bus of another version calls ForVersion.
// New opens no connection and does not check the configuration; see Validate.
func New(cfg Config) *Transport {
	full := cfg.withDefaults()
	return &Transport{cfg: full.forVersion(""), given: cfg, shared: &shared{
		publish: newPublisher(full, newLink(full, "publish")),
		consume: newLink(full, consumeLink),
		auditor: broker.Auditor{Logger: full.Logger, Interval: 4 * full.RefreshInterval}, // the broker logs each missing queue
	}}
}

// ForVersion implements transport.Versioned. Each version has its own exchange.
func (t *Transport) ForVersion(version string) transport.Transport {
	return &Transport{cfg: t.given.withDefaults().forVersion(version), given: t.given, shared: t.shared, hasVersion: true}
}

// Validate returns every problem of the configuration.
func (t *Transport) Validate() error { return t.given.validate() }

// Traits implements transport.Transport. They depend on the configuration.
func (t *Transport) Traits() transport.Traits {
	return transport.Traits{
		Name:         "rabbitmq",
		Competing:    true,
		Destination:  t.cfg.destination(),
		Ordered:      true,
		SingleActive: true,
		Routing:      true,
		Wildcards:    t.cfg.wildcards(),
		BrokerRetry:  !t.cfg.WatermillQueues,
		MaxTopic:     transport.MaxTopicBytes,
		MaxMessage:   t.cfg.MaxMessageBytes,

		QueuePerTopic: t.cfg.WatermillQueues,
		PipelinesKeys: t.cfg.UnlimitedQuorumQueues,
		NeedsReceiver: !t.cfg.declaresLastingQueues(),
	}
}

// Check connects if necessary and declares the exchange. Its error wraps
// transport.ErrUnavailable while the broker is unreachable or blocks publishing.
func (t *Transport) Check(ctx context.Context) error {
	return t.shared.publish.check(ctx, func(c *conn) error {
		name := ""
		if !t.cfg.exchangePerTopic() && len(t.cfg.Routes) == 0 { // with Routes, it may never be needed
			name = t.cfg.exchangeLabel()
		}
		return classify(t.cfg.declareExchange(ctx, c, name))
	})
}

// Send publishes messages and waits for their confirmations, at most
// Config.ConfirmTimeout for each window of Config.Window.
func (t *Transport) Send(ctx context.Context, msgs []*transport.Message) []error {
	if len(msgs) == 0 {
		return []error{}
	}
	c, err := t.shared.publish.link.get(ctx)
	if err != nil {
		return slices.Repeat([]error{err}, len(msgs))
	}
	if !t.cfg.UnlimitedQuorumQueues {
		return t.sendInAnyOrder(ctx, c, msgs)
	}
	return broker.SendKeyRuns(msgs,
		func(msgs []*transport.Message) []error { return t.sendInOrder(ctx, c, msgs) },
		func(msgs []*transport.Message) []error { return t.sendInAnyOrder(ctx, c, msgs) })
}

func (t *Transport) encode(c *conn, msgs []*transport.Message) []*outgoing {
	all := make([]*outgoing, len(msgs))
	for i, m := range msgs {
		all[i] = t.cfg.outgoing(m, c.Config.FrameSize)
		if !all[i].done && lacksProperties(&all[i].pub, m.Headers) {
			t.shared.withoutProperties.CompareAndSwap(nil, new(m.Topic))
		}
	}
	return all
}

func (t *Transport) sendInAnyOrder(ctx context.Context, c *conn, msgs []*transport.Message) []error {
	all, errs := t.encode(c, msgs), make([]error, len(msgs))
	t.shared.publish.send(ctx, all, t.cfg.declareExchange)
	for i, o := range all {
		errs[i] = o.err
	}
	return errs
}

// Close closes both connections, within a second even if the broker does not respond.
// Calls of Send and Receive that are in progress return transport.ErrUnavailable.
func (t *Transport) Close() error {
	var consuming sync.WaitGroup
	consuming.Go(t.shared.consume.close)
	t.shared.publish.link.close()
	t.shared.publish.close()
	consuming.Wait()
	return nil
}

// LogValue shows the settings without user, password and keys.
func (t *Transport) LogValue() slog.Value { return t.given.LogValue() }

// String names the destination, without credentials.
func (t *Transport) String() string { return fmt.Sprintf("rabbitmq %s", t.cfg.shownDestination()) }

// GoString is like String.
func (t *Transport) GoString() string { return t.String() }

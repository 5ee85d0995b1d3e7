package rabbitmq

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/ThreeDotsLabs/watermill"
	wmamqp "github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/transport"
)

// DefaultURL is the address of a local broker with the guest user.
const DefaultURL = "amqp://localhost:5672/"

// DefaultExchange is the exchange of the .NET library CAP. For versions other than v1,
// a dot and the version are appended.
const DefaultExchange = "cap.default.router"

const (
	maxWindow      = 1 << 20              // each channel allocates a buffer of that many entries
	maxDialTimeout = 365 * 24 * time.Hour // it is multiplied by the number of hosts
)

// QueueKind selects how the queue of a group is declared.
type QueueKind int

const (
	// Quorum declares a replicated queue; the default.
	Quorum QueueKind = iota
	// Classic declares a classic queue, whatever the broker's default type is. It is
	// stored on one node, and broker retry can lose a message if the broker stops while
	// moving it between queues.
	Classic
	// AsIs uses an existing queue with any arguments and adds bindings to it. For broker
	// retry, the retry and parking queues are created if they are missing.
	AsIs
	// DotNetCAP declares queues as .NET CAP does by default, so that a Go service and a CAP
	// service can share a group, whichever starts first. The queues have the broker's default
	// type, and drop messages that wait for more than ten days. If CAP's settings differ, repeat
	// them in AMQP.Queue.Arguments. Broker retry subscriptions are refused.
	DotNetCAP
)

// String is the name of the constant, in lower case.
func (k QueueKind) String() string {
	names := []string{"quorum", "classic", "as is", ".net cap"}
	if k < 0 || int(k) >= len(names) {
		return fmt.Sprintf("QueueKind(%d)", int(k))
	}
	return names[k]
}

// Config configures a Transport. The zero value talks to DefaultURL as the .NET
// library CAP does.
type Config struct {
	// URL is amqp:// or amqps://, with user, password, host and virtual host. The hosts of a
	// cluster, or their URLs, may be separated by commas.
	// Defaults to AMQP.Connection.AmqpURI, and that to DefaultURL.
	URL string
	// Hosts are further addresses ("host:port") of the same cluster, tried in turn when a
	// connection fails. Defaults to none.
	Hosts []string
	// TLS requires an amqps:// URL, whose cacertfile, certfile, keyfile and server_name_indication
	// supply what it leaves unset. Defaults to AMQP.Connection.TLSConfig.
	TLS *tls.Config

	// Destination identifies the broker to other instances: Start fails while a live
	// instance has a different one. To change the broker's addresses in a rolling
	// deployment, set it to the previous value, which the error shows. Defaults to the
	// addresses, virtual host and exchange.
	Destination string

	// Exchange is the name of the topic exchange. For versions other than v1, a dot and
	// the version are appended. If it is empty and AMQP.Exchange.GenerateName is set,
	// those names are used unchanged. Defaults to DefaultExchange.
	Exchange string
	// ExchangeAsIs uses an existing exchange instead of declaring it. Defaults to false.
	ExchangeAsIs bool
	// Queue selects how queues are declared. Defaults to Quorum.
	Queue QueueKind
	// RetryQueueAsIs asserts that "<queue>.retry" exists and dead-letters expired
	// messages to the group's queue through the default exchange. It is for a user
	// without the configure permission, who cannot verify that. If the assertion is
	// wrong, retried messages are lost. Requires Queue to be AsIs. Defaults to false.
	RetryQueueAsIs bool
	// UnlimitedQuorumQueues asserts that every queue that gets this publisher's messages with a key is
	// a quorum queue without a length limit, which AMQP cannot verify. A key run (Options.KeyRun) then
	// takes two round trips. If the assertion is wrong, a message can overtake a refused one.
	// Defaults to false.
	UnlimitedQuorumQueues bool
	// NoDeliveryLimit asserts that the queues of ordered groups have no delivery limit, which AMQP cannot
	// verify. Without it, such a group stops receiving from an existing queue before RabbitMQ 4's default
	// limit would drop a message. If the assertion is wrong, that message can be lost. Defaults to false.
	NoDeliveryLimit bool

	// Routes places topics, with their Options.TopicNamePrefix, in an existing topology, whatever
	// the bus's version is. Other topics use Exchange. See docs/adopting.md.
	Routes map[string]Route
	// Queues names the queues of groups: {"kitchen.v1": "kitchen-order-queue"}. A key includes the
	// version, and an empty name means the default. It must list all groups or none.
	// Set Queue to AsIs to require that the queues exist.
	Queues map[string]string
	// WatermillQueues reads the queues that a Watermill subscriber with the configuration AMQP reads:
	// Queue.GenerateName gets each topic instead of the group. Unless Queue is AsIs, they are
	// declared as Watermill declares them. Broker retry subscriptions are refused.
	// It is always on if AMQP uses the default exchange.
	WatermillQueues bool
	// SendProperties makes HeaderType, HeaderCorrelationID, HeaderReplyTo and HeaderContentEncoding
	// set the AMQP properties of a published message. A handler that passes on the headers which it
	// has received must then remove those that no longer apply. Defaults to false.
	SendProperties bool

	// Channels limits the channels that publish concurrently. Defaults to 8.
	Channels int
	// Window limits the unconfirmed messages per channel. Defaults to 500.
	Window int
	// ConfirmTimeout bounds the wait for the confirmations of one window; what
	// is not confirmed by then is sent again. Defaults to 30 s.
	ConfirmTimeout time.Duration
	// DialTimeout bounds one connection attempt to one host. Defaults to 5 s.
	DialTimeout time.Duration
	// RefreshInterval is how often a receiver declares its queue and bindings
	// again, in case someone has deleted an exchange or a binding. If it is below 3 s, it also shortens the time
	// for which an elected receiver's queue must have had no consumer. Defaults to 30 s.
	RefreshInterval time.Duration
	// MaxMessageBytes is the largest body that is sent; the broker's own limit
	// must not be less. Defaults to 16 MiB.
	MaxMessageBytes int
	// WindowBytes limits the total size of a receiver's unacknowledged messages, estimated
	// from recent bodies. The prefetch window shrinks to fit. An ordered group may briefly use
	// four times as much, where shrinking would reorder a quorum queue. Defaults to 32 MiB.
	WindowBytes int
	// Logger receives warnings about queues and the output of a custom TopologyBuilder.
	// Defaults to slog.Default().
	Logger *slog.Logger

	// AMQP is a watermill-amqp configuration, which overrides the defaults of this
	// package. See FromWatermill for the meaning of each part.
	AMQP wmamqp.Config

	// Set by normalizeAddress.
	addressErr error
	ambiguous  bool
}

// FromWatermill returns a Config for an existing watermill-amqp configuration. Its
// parts are used as follows:
//
//   - Connection: the address, TLS, the amqp091 settings (SASL, heartbeat, …)
//     and the reconnect backoff.
//   - Marshaler: converts messages (UUID is the id, metadata the headers). Messages
//     are always persistent and have a message id. A delivery that it cannot
//     unmarshal is read with this package's Marshaler.
//   - Exchange, Publish.GenerateRoutingKey, QueueBind: called with the topic.
//   - Queue.GenerateName: called with the name of the group, because a group has
//     one queue for all its topics. To read Watermill's own queues instead, set
//     Config.WatermillQueues.
//   - Consume: consumer tag, exclusive, arguments; a prefetch above 1 is an upper
//     bound of the window (1 is what every constructor sets). Exclusive has no
//     effect on a queue with x-single-active-consumer.
//   - TopologyBuilder: declares the exchange and, for each topic of a group,
//     queue and binding; DefaultTopologyBuilder means ours, which does the same.
//
// Publishing is always mandatory and confirmed, on channels as Config.Channels
// says.
func FromWatermill(c wmamqp.Config) Config { return Config{AMQP: c} }

func (c Config) withDefaults() Config {
	a := &c.AMQP
	if c.URL == "" {
		c.URL = cmp.Or(a.Connection.AmqpURI, DefaultURL)
	}
	c.normalizeAddress()
	a.Connection.AmqpURI = c.URL
	if c.TLS == nil {
		c.TLS = a.Connection.TLSConfig
	}
	a.Connection.TLSConfig = c.TLS
	if a.Exchange.GenerateName == nil && a.Exchange.Type == "" {
		a.Exchange.Type = "topic"
		a.Exchange.Durable = true
	}
	if a.Exchange.GenerateName != nil && c.Exchange == "" && a.Exchange.GenerateName("topic") == "" {
		c.WatermillQueues = true // the default exchange routes only by the names of queues
	}
	if a.Queue.GenerateName == nil {
		a.Queue.GenerateName = wmamqp.GenerateQueueNameTopicName
		a.Queue.Durable = true
	}
	if a.QueueBind.GenerateRoutingKey == nil {
		a.QueueBind.GenerateRoutingKey = sameName
	}
	if a.Publish.GenerateRoutingKey == nil {
		a.Publish.GenerateRoutingKey = sameName
	}
	if a.TopologyBuilder == nil {
		a.TopologyBuilder = &wmamqp.DefaultTopologyBuilder{}
	}
	if a.Marshaler == nil {
		a.Marshaler = Marshaler{}
	}
	c.Channels = cmp.Or(c.Channels, a.Publish.ChannelPoolSize, 8)
	c.Window = cmp.Or(c.Window, 500)
	c.ConfirmTimeout = cmp.Or(c.ConfirmTimeout, 30*time.Second)
	c.DialTimeout = cmp.Or(c.DialTimeout, 5*time.Second)
	c.RefreshInterval = cmp.Or(c.RefreshInterval, 30*time.Second)
	c.MaxMessageBytes = cmp.Or(c.MaxMessageBytes, 16<<20)
	c.WindowBytes = cmp.Or(c.WindowBytes, 32<<20)
	if c.Logger == nil {
		c.Logger = slog.Default()
	}
	return c
}

func sameName(name string) string { return name }

// forVersion completes the name of the exchange.
func (c Config) forVersion(version string) Config {
	if c.AMQP.Exchange.GenerateName != nil && c.Exchange == "" {
		return c
	}
	name := cmp.Or(c.Exchange, DefaultExchange)
	if version != "" && version != "v1" {
		name += "." + version
	}
	c.AMQP.Exchange.GenerateName = wmamqp.GenerateExchangeNameConstant(name)
	return c
}

func (c Config) validate() error {
	c = c.withDefaults()
	var errs []error
	bad := func(is bool, format string, args ...any) {
		if is {
			errs = append(errs, fmt.Errorf("rabbitmq: "+format, args...))
		}
	}
	errs = append(errs, c.addressErr)
	raw := c.AMQP.Connection.AmqpConfig
	bad(c.addressErr == nil && !c.encrypted() && (c.TLS != nil || raw != nil && raw.TLSClientConfig != nil),
		"TLS is set but URL does not begin with amqps://, so nothing would be encrypted; use amqps:// and the TLS port, usually 5671")
	bad(len(c.Exchange) > transport.MaxTopicBytes-21, "Exchange has %d bytes; at most %d are allowed, to leave space for the version suffix", len(c.Exchange), transport.MaxTopicBytes-21)
	bad(strings.ContainsAny(c.Exchange, "\r\n") || !utf8.ValidString(c.Exchange), "Exchange %.60q has a line end or invalid UTF-8; remove it", c.Exchange)
	bad(c.Window > maxWindow, "Window is %d; at most %d are allowed", c.Window, maxWindow)
	bad(c.DialTimeout > maxDialTimeout, "DialTimeout is %v, more than a year", c.DialTimeout)
	bad(c.Queue < Quorum || c.Queue > DotNetCAP, "Queue is %v; it is one of Quorum, Classic, AsIs, DotNetCAP", c.Queue)
	bad(c.RetryQueueAsIs && c.Queue != AsIs, "RetryQueueAsIs requires Queue to be AsIs")
	bad(c.UnlimitedQuorumQueues && c.declaresLimitedQueues(), "UnlimitedQuorumQueues is set, but this Config declares queues that are classic or have a length limit")
	errs = append(errs, c.validateRoutes()...)
	bad(c.WatermillQueues && c.Queue == DotNetCAP, "WatermillQueues excludes the Queue DotNetCAP")
	q := c.AMQP.Queue
	bad(c.Queue == Quorum && !c.WatermillQueues && (!q.Durable || q.AutoDelete || q.Exclusive),
		"a quorum queue must be durable, not exclusive and not auto-delete; change AMQP.Queue, or set Queue to Classic; for Watermill's own queues, set WatermillQueues")
	for name, n := range map[string]int{"Channels": c.Channels, "Window": c.Window, "MaxMessageBytes": c.MaxMessageBytes, "WindowBytes": c.WindowBytes} {
		bad(n < 0, "%s is negative", name)
	}
	for name, d := range map[string]time.Duration{"ConfirmTimeout": c.ConfirmTimeout, "DialTimeout": c.DialTimeout, "RefreshInterval": c.RefreshInterval} {
		bad(d < 0, "%s is negative; use a positive duration, or zero for the default", name)
	}
	bad(c.AMQP.Publish.Immediate, "AMQP.Publish.Immediate is not supported by RabbitMQ: it would close the connection")
	bad(c.AMQP.Publish.Transactional, "AMQP.Publish.Transactional cannot be combined with publisher confirms; leave it false")
	bad(c.AMQP.Consume.NoRequeueOnNack, "AMQP.Consume.NoRequeueOnNack would lose nacked messages; for dead-lettering see transport.BrokerRetry")
	bad(c.AMQP.Consume.NoWait || q.NoWait || c.AMQP.Exchange.NoWait || c.AMQP.QueueBind.NoWait, "NoWait would hide declaration errors; leave it false")
	return errors.Join(errs...)
}

// hosts are all addresses, in the order in which they are tried; none if the URL
// is wrong.
func (c Config) hosts() []string {
	u, err := amqp091.ParseURI(c.URL)
	if err != nil {
		return nil
	}
	return append([]string{net.JoinHostPort(u.Host, fmt.Sprint(u.Port))}, c.Hosts...)
}

func (c Config) encrypted() bool {
	u, err := amqp091.ParseURI(c.URL)
	return err == nil && u.Scheme == "amqps"
}

// destination names hosts, virtual host and exchange, unless it is given.
func (c Config) destination() string {
	if c.Destination != "" {
		return c.Destination
	}
	if _, err := amqp091.ParseURI(c.URL); err != nil {
		return ""
	}
	hosts := c.hosts()
	slices.Sort(hosts)
	return strings.Join(hosts, ",") + " " + c.vhost() + " " + c.exchangeLabel()
}

// vhost returns the virtual host of the connections.
func (c Config) vhost() string {
	if raw := c.AMQP.Connection.AmqpConfig; raw != nil && raw.Vhost != "" {
		return raw.Vhost
	}
	u, _ := amqp091.ParseURI(c.URL) // Validate reports an error
	return u.Vhost
}

// exchangeLabel is the name of the exchange, or that there is one a topic.
func (c Config) exchangeLabel() string {
	if c.exchangePerTopic() {
		return "an exchange a topic"
	}
	return c.AMQP.Exchange.GenerateName("topic")
}

func (c Config) exchangePerTopic() bool {
	f := c.AMQP.Exchange.GenerateName
	return f("a") != f("b")
}

// wildcards reports whether patterns mean here what transport.Match says.
func (c Config) wildcards() bool {
	return c.AMQP.Exchange.Type == "topic" && !c.exchangePerTopic()
}

// LogValue shows the settings without user, password and keys.
func (c Config) LogValue() slog.Value {
	c = c.withDefaults().forVersion("")
	return slog.GroupValue(
		slog.String("destination", c.shownDestination()),
		slog.Bool("tls", c.encrypted()),
		slog.String("queue", c.Queue.String()),
		slog.Int("channels", c.Channels),
		slog.Int("window", c.Window),
		slog.Duration("confirm_timeout", c.ConfirmTimeout),
	)
}

// String formats LogValue, so printing a Config shows no password.
func (c Config) String() string { return c.LogValue().String() }

// GoString is like String.
func (c Config) GoString() string { return "rabbitmq.Config" + c.String() }

// watermillLogger is what a custom TopologyBuilder logs to.
func (c Config) watermillLogger() watermill.LoggerAdapter {
	return watermill.NewSlogLogger(c.Logger)
}

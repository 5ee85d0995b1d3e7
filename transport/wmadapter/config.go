package wmadapter

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/capbus/gocap/transport"
)

// Config holds the Publisher and Subscriber of a Transport and describes their
// capabilities, which Watermill's interfaces do not expose.
type Config struct {
	// Publisher sends messages and is closed by Transport.Close. It may be nil for a
	// bus that only receives.
	Publisher message.Publisher
	// Subscriber returns a subscriber for a group. The group name is unique per
	// service and version; use it as the Kafka consumer group or in the queue name.
	// Each Receive calls it and closes the result; see also Shared and PerTopic. It
	// may be nil for a bus that only sends.
	Subscriber func(group string) (message.Subscriber, error)

	// Name identifies the technology in logs and health reports. Defaults to
	// "watermill".
	Name string
	// Destination identifies the broker or database, without credentials. Instances
	// of one version must agree on it. Defaults to Name.
	Destination string
	// TopicName maps a topic to the name passed to Publish and Subscribe. Different
	// topics need different names; see Names. The topic itself is sent in the header
	// cap-msg-name. Defaults to the topic.
	TopicName func(topic string) string

	// Wildcards declares that Subscribe interprets patterns like transport.Match,
	// that TopicName preserves them, and that a message matching several topics of a
	// group is delivered once. Defaults to false, which refuses patterns.
	Wildcards bool
	// NoQueue sets transport.Traits.NoQueue, as gochannel requires. Defaults to false.
	NoQueue bool
	// HoldsUp sets transport.Traits.HoldsUp, as watermill-sql requires; give that an
	// AckDeadline of one second. Defaults to false.
	HoldsUp bool
	// Subscriptions is how many times one Receive subscribes to each topic. Most
	// subscribers deliver one message at a time, so it is also the number in flight.
	// Raise it only if the subscriptions of a group compete. Defaults to 1.
	Subscriptions int
	// InFlight declares that a subscription delivers further messages before the
	// previous one is acknowledged. Defaults to false.
	InFlight bool
	// MaxTopic limits topics, before TopicName, and MaxMessage limits bodies. Both
	// are in bytes and default to no limit.
	MaxTopic, MaxMessage int

	// Outcome classifies an error of Publish by wrapping ErrRejected, ErrUnroutable,
	// ErrUnavailable or ErrBusy of package transport. An error that it leaves
	// unclassified counts as an attempt, unless it is a network error or a timeout.
	// Defaults to the heuristic described in the package comment.
	Outcome func(err error) error
	// Routing declares that Outcome reports ErrUnroutable for a message without a subscriber.
	// A Config with a Publisher needs Routing, KeepsLog or AllowLoss, unless it has NoQueue.
	Routing bool
	// KeepsLog declares that the broker keeps a message for groups that subscribe later,
	// as Kafka and JetStream do, and that a new group starts at the oldest message.
	KeepsLog bool
	// AllowLoss accepts that a message is lost if it is sent before its subscriber exists,
	// as with watermill-amqp.
	AllowLoss bool
	// Check reports whether the broker is usable. An idle Receive also calls it every
	// 10 s and returns its error, because most subscribers hide a lost connection.
	// ctx always has a deadline. Defaults to a check that always succeeds.
	Check func(ctx context.Context) error

	// Publishers limits concurrent calls of Publish, including calls that have timed
	// out and not returned. Defaults to 8.
	Publishers int
	// BatchSize limits the messages in one call of Publish. Defaults to 100.
	BatchSize int
	// SendTimeout bounds a Send. Messages that are not published by then are sent
	// again and cost no attempt. Defaults to 30 s.
	SendTimeout time.Duration
	// SubscribeTimeout bounds each call of Subscriber, Subscribe and Check. Defaults
	// to 30 s.
	SubscribeTimeout time.Duration
	// CloseTimeout bounds Transport.Close and each of the two waits at the end of a
	// Receive: for the last acknowledgements, and for the subscriber to close. Both
	// should fit into the StopTimeout of the bus. Defaults to 800 ms.
	CloseTimeout time.Duration
}

func (c Config) withDefaults() Config {
	c.Name = cmp.Or(c.Name, "watermill")
	c.Destination = cmp.Or(c.Destination, c.Name)
	c.Subscriptions = cmp.Or(c.Subscriptions, 1)
	c.Publishers = cmp.Or(c.Publishers, 8)
	c.BatchSize = cmp.Or(c.BatchSize, 100)
	c.SendTimeout = cmp.Or(c.SendTimeout, 30*time.Second)
	c.SubscribeTimeout = cmp.Or(c.SubscribeTimeout, 30*time.Second)
	c.CloseTimeout = cmp.Or(c.CloseTimeout, 800*time.Millisecond)
	if c.TopicName == nil {
		c.TopicName = func(topic string) string { return topic }
	}
	return c
}

func (c Config) validate() error {
	var errs []error
	bad := func(is bool, format string, args ...any) {
		if is {
			errs = append(errs, fmt.Errorf("wmadapter: "+format, args...))
		}
	}
	bad(c.Publisher == nil && c.Subscriber == nil, "neither Publisher nor Subscriber is set; a bus that sends needs the first, one that receives the second")
	bad(c.Routing && c.Outcome == nil, "Routing needs an Outcome that returns transport.ErrUnroutable")
	bad(c.Publisher != nil && !c.Routing && !c.KeepsLog && !c.AllowLoss && !c.NoQueue,
		"a message that is sent before its subscriber exists may be lost; set Routing if Outcome reports such a message, "+
			"KeepsLog if the broker keeps it, or AllowLoss; see docs/watermill.md")
	for name, n := range map[string]int{
		"Subscriptions": c.Subscriptions, "MaxTopic": c.MaxTopic, "MaxMessage": c.MaxMessage,
		"Publishers": c.Publishers, "BatchSize": c.BatchSize,
	} {
		bad(n < 0, "%s is negative", name)
	}
	for name, d := range map[string]time.Duration{"SendTimeout": c.SendTimeout, "SubscribeTimeout": c.SubscribeTimeout, "CloseTimeout": c.CloseTimeout} {
		bad(d < 0, "%s is negative; use a positive duration, or zero for the default", name)
	}
	return errors.Join(errs...)
}

// traits returns what the configuration makes possible. A topic has its own
// subscription, so topics do not keep the order among each other: Ordered and
// SingleActive cannot be promised.
func (c Config) traits() transport.Traits {
	t := transport.Traits{
		Name: c.Name, Destination: c.Destination,
		Routing: c.Routing, Wildcards: c.Wildcards, NoQueue: c.NoQueue, HoldsUp: c.HoldsUp,
		MaxTopic: c.MaxTopic, MaxMessage: c.MaxMessage,
	}
	if !c.InFlight {
		t.InFlight = c.Subscriptions
	}
	return t
}

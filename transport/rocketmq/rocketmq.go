// Package rocketmq is a transport on Apache RocketMQ 4.9 or newer, which speaks its remoting protocol.
//
//	tr := rocketmq.New(rocketmq.Config{URL: "rocketmq://localhost:9876"})
//	defer tr.Close()
//
// Each topic is a tag in one RocketMQ topic, each group a consumer group, and a message's key selects
// its queue. See docs/rocketmq.md.
package rocketmq

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/capbus/gocap/internal/remoting"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// Transport is a transport.Transport on RocketMQ.
type Transport struct {
	*client

	topic   string // Config.Topic, with the version
	auditor *broker.Auditor
	groups  sync.Map // name to *group
}

// client is what the transports for all versions share.
type client struct {
	cfg     Config
	invalid error // of the configuration
	closed  atomic.Bool
	dialer  remoting.Dialer

	directory *directory
	// On a slow link, checks must not wait behind messages, so each has its own connections to the brokers.
	control, sending remoting.Pool

	brokerLimit atomic.Int64 // the lowest maxMessageSize; 0 if unknown
	turn        atomic.Int64 // selects the queue for messages without a key
	receivers   broker.ReceiverIDs
}

// New returns a transport without connecting. Starting the bus reports an invalid Config.
func New(cfg Config) *Transport {
	cfg = cfg.withDefaults()
	addrs, dialer, err := cfg.servers()
	c := &client{
		cfg: cfg, dialer: dialer, directory: newDirectory(cfg, addrs, dialer),
		control: remoting.Pool{Dialer: dialer, Greet: (*remoting.Conn).Ping},
		sending: remoting.Pool{Dialer: dialer, Greet: (*remoting.Conn).Ping},
	}
	if err := errors.Join(err, cfg.validate()); err != nil {
		c.invalid = fmt.Errorf("rocketmq: %w", err)
	}
	return c.onTopic(cfg.Topic)
}

func (c *client) onTopic(topic string) *Transport {
	return &Transport{client: c, topic: topic, auditor: &broker.Auditor{Logger: c.cfg.Logger, Interval: c.cfg.RefreshInterval}}
}

// ForVersion implements transport.Versioned. A version other than v1 is added to Config.Topic, but not to routes.
func (t *Transport) ForVersion(version string) transport.Transport {
	topic := t.cfg.Topic
	if version != broker.DefaultVersion {
		topic = joinName(topic+"-", version, maxTopicBytes)
	}
	if topic == t.topic {
		return t
	}
	return t.onTopic(topic)
}

// Traits implements transport.Transport.
func (t *Transport) Traits() transport.Traits {
	return transport.Traits{
		Name:        "rocketmq",
		Destination: cmp.Or(t.cfg.Destination, "rocketmq://"+strings.Join(t.directory.addrs, ",")+"/"+t.topic),
		Partitioned: true, OrderPerTopic: len(t.allTopics()) > 1, PipelinesKeys: true, Wildcards: true, MaxMessage: t.cfg.MaxMessageBytes,
	}
}

// allTopics returns the RocketMQ topics that can carry messages. With routes, the transport's own need not exist.
func (t *Transport) allTopics() []string { return broker.Union(t.routedTopics("#"), []string{t.topic}) }

func (c *client) usable() error {
	if c.closed.Load() {
		return broker.Unavailable(broker.ErrClosed)
	}
	return c.invalid
}

// Check implements transport.Transport. One broker that responds is enough.
func (t *Transport) Check(ctx context.Context) error {
	if err := t.usable(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, broker.Timeout)
	defer cancel()
	brokers, err := t.brokers(ctx)
	if err != nil {
		return classify(err)
	}
	return classify(anySucceeded(t.onEach(ctx, brokers, func(conn *remoting.Conn, _ remoting.Broker) error {
		err := conn.Ping(ctx)
		if err == nil {
			cancel()
		}
		return err
	})))
}

// brokers returns the available brokers of all topics, or an error if there is none.
func (t *Transport) brokers(ctx context.Context) (brokers []remoting.Broker, failure error) {
	for _, topic := range t.allTopics() {
		find := t.require
		if topic == t.topic && len(t.cfg.Routes) > 0 && len(t.allTopics()) > 1 {
			find = t.directory.find
		}
		found, err := find(ctx, topic)
		failure = cmp.Or(failure, err)
		for _, b := range found.brokers {
			if !slices.ContainsFunc(brokers, func(known remoting.Broker) bool { return known.Name == b.Name }) {
				brokers = append(brokers, b)
			}
		}
	}
	if len(brokers) > 0 {
		return brokers, nil
	}
	return nil, failure
}

// onEach calls f for all brokers at once, and returns their results.
func (c *client) onEach(ctx context.Context, brokers []remoting.Broker, f func(*remoting.Conn, remoting.Broker) error) []error {
	errs := make([]error, len(brokers))
	var calls sync.WaitGroup
	for i, b := range brokers {
		calls.Go(func() {
			conn, err := c.control.Get(ctx, b.Addr)
			if err == nil {
				err = f(conn, b)
			}
			if err != nil {
				errs[i] = fmt.Errorf("broker %s: %w", b.Name, err)
			}
		})
	}
	calls.Wait()
	return errs
}

// Verify implements transport.Verifier. It refuses a route to a topic that does not exist and, without
// Config.AllowLoss, a broker that loses confirmed messages in a power failure.
func (t *Transport) Verify(ctx context.Context) error {
	if err := t.Check(ctx); err != nil {
		return err
	}
	for _, topic := range t.routedTopics("#") {
		if _, err := t.require(ctx, topic); needsOperator(err) {
			return classify(err)
		}
	}
	return t.verifyBrokers(ctx)
}

// verifyBrokers also learns the brokers' size limit. It waits long only if none answers, as on a slow link.
func (t *Transport) verifyBrokers(ctx context.Context) error {
	inspect := func(limit time.Duration) (brokerFindings, error) {
		ctx, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		return t.inspectBrokers(ctx)
	}
	found, err := inspect(broker.StopTimeout)
	if found.answered == 0 {
		found, err = inspect(broker.Timeout)
	}
	switch {
	case t.cfg.AllowLoss:
		return nil
	case len(found.unflushed) > 0:
		return fmt.Errorf("rocketmq: a power failure would lose messages that the brokers %q have confirmed; "+
			"set flushDiskType=SYNC_FLUSH in their broker.conf and restart them, or give each a synchronous replica; "+
			"to accept the loss, set rocketmq.Config.AllowLoss", slices.Sorted(slices.Values(found.unflushed)))
	case found.answered == 0:
		return classify(err)
	}
	return nil // one broker that is down must not stop the sends to the others
}

// Close closes the connections. Call it after the bus has stopped.
func (t *Transport) Close() error {
	t.closed.Store(true)
	t.directory.pool.Close()
	t.control.Close()
	t.sending.Close()
	return nil
}

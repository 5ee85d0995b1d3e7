package nats

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"sync/atomic"
	"time"

	natsgo "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/capbus/gocap/transport/internal/broker"
)

// connection connects on first use. From then on, nats.go reconnects.
type connection struct {
	options    natsgo.Options
	invalid    error // of the configuration
	maxPayload atomic.Int64
	denials    denials

	lock   chan struct{} // a mutex that can be waited for with a context
	js     jetstream.JetStream
	closed bool
}

func newConnection(cfg Config) *connection {
	c := &connection{options: natsgo.GetDefaultOptions(), lock: make(chan struct{}, 1)}
	o := &c.options
	o.Servers, c.invalid = cfg.servers()
	o.Name = "gocap"
	o.MaxReconnect = -1
	o.ReconnectWait = 200 * time.Millisecond
	o.ReconnectJitterTLS = o.ReconnectJitter
	o.PingInterval = 3 * time.Second
	o.FlusherTimeout = broker.Timeout
	o.AsyncErrorCB = func(_ *natsgo.Conn, _ *natsgo.Subscription, err error) {
		cfg.Logger.Warn("NATS reported an error", slog.Any("err", err))
	}
	for _, option := range cfg.Options {
		if option != nil {
			c.invalid = errors.Join(c.invalid, option(o))
		}
	}
	report := o.AsyncErrorCB
	o.AsyncErrorCB = func(conn *natsgo.Conn, sub *natsgo.Subscription, err error) {
		c.denials.notify(err)
		if report != nil {
			report(conn, sub, err)
		}
	}
	o.ReconnectBufSize = -1        // the outbox buffers
	o.RetryOnFailedConnect = false // the bus retries
	return c
}

// get returns the client if it is connected to a supported server.
func (c *connection) get(ctx context.Context) (jetstream.JetStream, error) {
	if c.invalid != nil {
		return nil, setupError{c.invalid}
	}
	select {
	case c.lock <- struct{}{}:
		defer func() { <-c.lock }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if c.closed {
		return nil, setupError{broker.ErrClosed}
	}
	if c.js == nil || c.js.Conn().IsClosed() {
		if err := c.connect(); err != nil {
			return nil, err
		}
	}
	if !c.js.Conn().IsConnected() {
		return nil, natsgo.ErrDisconnected
	}
	c.maxPayload.Store(c.js.Conn().MaxPayload())
	return c.js, ctx.Err()
}

func (c *connection) connect() error {
	conn, err := c.options.Connect()
	if err != nil {
		return err
	}
	var major, minor int
	version := conn.ConnectedServerVersion()
	if _, err := fmt.Sscanf(version, "%d.%d", &major, &minor); err == nil && (major < 2 || major == 2 && minor < 10) {
		conn.Close()
		return setupError{fmt.Errorf("the server has version %s; 2.10 or newer is needed", version)}
	}
	c.js, err = jetstream.New(conn, jetstream.WithPublishAsyncTimeout(broker.Timeout), jetstream.WithPublishAsyncMaxPending(math.MaxInt32))
	if err != nil {
		conn.Close()
	}
	return err
}

func (c *connection) close() {
	c.lock <- struct{}{}
	defer func() { <-c.lock }()
	c.closed = true
	if c.js != nil {
		c.js.Conn().Close()
	}
}

// whileConnected returns a context that ends with the current connection. Requests in flight
// would otherwise wait for their deadline, long after the server is back.
func whileConnected(ctx context.Context, conn *natsgo.Conn) (context.Context, func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	changed := conn.StatusChanged(natsgo.RECONNECTING, natsgo.DISCONNECTED, natsgo.CLOSED)
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer conn.RemoveStatusListener(changed)
		select {
		case <-changed:
			cancel(natsgo.ErrDisconnected)
		case <-ctx.Done():
		}
	}()
	return ctx, func() { cancel(nil); <-done }
}

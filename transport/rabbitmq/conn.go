package rabbitmq

import (
	"context"
	"crypto/tls"
	"fmt"
	"maps"
	"net"
	"net/url"
	"sync"
	"sync/atomic"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/internal/util/backoff"
)

const (
	// callTimeout bounds one request to the broker that is not a publishing.
	callTimeout = 15 * time.Second
	// writeTimeout bounds one write to the socket. A broker with an alarm does
	// not read; by then it has said that it is blocked.
	writeTimeout = 20 * time.Second
	// stopGrace is what a request that is under way gets when its caller leaves.
	stopGrace = 100 * time.Millisecond
	// closeTimeout bounds the closing of a connection or of a receiver's channel.
	closeTimeout = 500 * time.Millisecond
	// abandonGrace is how long more than maxAbandoned requests may stay unfinished.
	abandonGrace = 3 * time.Second
	// consumeHeartbeat decides how long a lost instance stays a queue's single active consumer: the
	// broker closes a silent connection after two to three heartbeats.
	consumeHeartbeat = 4 * time.Second
	// readPatience is how long the client waits for a frame with its default heartbeat.
	readPatience = 15 * time.Second
)

// consumeLink is the name of the connection that consumes.
const consumeLink = "consume"

// conn is one connection. When it is lost, its link opens another.
type conn struct {
	*amqp091.Connection

	raw     net.Conn
	out     *corkable              // above any encryption
	blocked atomic.Pointer[string] // the broker's reason; nil: it takes messages
	// done is closed when the connection is and its watcher has finished.
	done chan struct{}

	abandoned atomic.Int64 // requests

	mu       sync.Mutex
	closing  bool           // no request begins
	requests sync.WaitGroup // begun under mu
}

// rawConn bounds each write.
type rawConn struct{ net.Conn }

func (c rawConn) Write(b []byte) (int, error) {
	if err := c.SetWriteDeadline(time.Now().Add(writeTimeout)); err != nil {
		return 0, err
	}
	return c.Conn.Write(b)
}

// patientConn keeps consumeHeartbeat from shortening the client's own wait, which a busy broker or
// a slow link would exceed.
type patientConn struct{ net.Conn }

func (c patientConn) SetReadDeadline(t time.Time) error {
	if earliest := time.Now().Add(readPatience); !t.IsZero() && t.Before(earliest) {
		t = earliest
	}
	return c.Conn.SetReadDeadline(t)
}

// dial connects to one host; ctx ends it at any moment.
func dial(ctx context.Context, c Config, host, name string) (*conn, error) {
	address, err := url.Parse(c.URL)
	if err != nil {
		return nil, errURL // err quotes it, password included
	}
	address.Host = host
	uri, err := amqp091.ParseURI(address.String())
	if err != nil {
		return nil, errURL
	}
	co := &conn{done: make(chan struct{})}
	cfg := c.settings(name)
	cfg.SASL = watchLogins(ctx, cfg.SASL)
	setsHeartbeat := name == consumeLink && cfg.Heartbeat == 0 && !address.Query().Has("heartbeat")
	if setsHeartbeat {
		cfg.Heartbeat = consumeHeartbeat
	}
	custom := cfg.Dial
	var secured *tls.Config
	if address.Scheme == "amqps" {
		if secured, err = tlsSettings(uri, cfg.TLSClientConfig); err != nil {
			return nil, err
		}
		address.Scheme = "amqp" // Dial encrypts, so that the guard sees what the client reads
	}
	stop := func() bool { return true }
	cfg.Dial = func(network, addr string) (net.Conn, error) {
		nc, err := connect(ctx, custom, c.DialTimeout, network, addr)
		if err != nil {
			return nil, err
		}
		co.raw = rawConn{nc}
		if setsHeartbeat {
			co.raw = patientConn{co.raw}
		}
		stop = context.AfterFunc(ctx, func() { _ = nc.Close() })
		if err := nc.SetDeadline(time.Now().Add(c.DialTimeout)); err != nil { // of the handshake
			return co.raw, err
		}
		if secured == nil {
			co.out = newCorkable(co.raw)
			return newGuard(co.out, ownFrameMax(cfg)), nil
		}
		client := tls.Client(co.raw, secured)
		if err := client.HandshakeContext(ctx); err != nil {
			_ = nc.Close()
			return nil, err
		}
		co.out = newCorkable(client)
		return newGuard(co.out, ownFrameMax(cfg)), nil
	}
	co.Connection, err = amqp091.DialConfig(address.String(), cfg)
	if !stop() && err == nil { // ctx has ended meanwhile
		_ = co.CloseDeadline(time.Now())
		err = context.Cause(ctx)
	}
	if err != nil {
		return nil, err
	}
	go co.watch(context.WithoutCancel(ctx), co.NotifyBlocked(make(chan amqp091.Blocking, 4)))
	return co, nil
}

// connect opens the socket. A custom dial function takes no context, so it is
// abandoned when ctx ends, and a socket that it returns later is closed.
func connect(ctx context.Context, custom func(network, addr string) (net.Conn, error), timeout time.Duration, network, addr string) (net.Conn, error) {
	if custom == nil {
		return (&net.Dialer{Timeout: timeout}).DialContext(ctx, network, addr)
	}
	type result struct {
		conn net.Conn
		err  error
	}
	done := make(chan result)
	go func() {
		nc, err := custom(network, addr)
		select {
		case done <- result{nc, err}:
		case <-ctx.Done():
			if err == nil {
				_ = nc.Close()
			}
		}
	}()
	select {
	case r := <-done:
		return r.conn, r.err
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

// settings are those of the user, completed.
func (c Config) settings(name string) amqp091.Config {
	cfg := amqp091.Config{}
	if raw := c.AMQP.Connection.AmqpConfig; raw != nil {
		cfg = *raw
	}
	cfg.Recovery = nil // a recovered channel publishes before it confirms
	if cfg.FrameSize == 0 {
		cfg.FrameSize = amqp091.FrameSizeUnlimited // as large as the broker lets others send
	}
	if c.TLS != nil {
		cfg.TLSClientConfig = c.TLS
	}
	props := amqp091.Table{}
	maps.Copy(props, cfg.Properties)
	if props["connection_name"] == nil {
		props["connection_name"] = "gocap " + name
	}
	cfg.Properties = props
	return cfg
}

// watch records the broker's blocked notifications, and renews a token. It ends with the connection.
func (c *conn) watch(ctx context.Context, blocks <-chan amqp091.Blocking) {
	defer close(c.done)
	ctx, cancel := context.WithCancel(ctx)
	var renewing sync.WaitGroup
	defer renewing.Wait()
	defer cancel()
	if l, ok := c.Config.SASL[0].(*login); ok { // the mechanism that was used
		renewing.Go(func() { c.renewToken(ctx, l) })
	}
	for b := range blocks {
		if b.Active {
			c.blocked.Store(&b.Reason)
		} else {
			c.blocked.Store(nil)
		}
	}
}

// blockedErr is nil unless the broker reports that it takes no messages.
func (c *conn) blockedErr() error {
	if reason := c.blocked.Load(); reason != nil {
		return errBlocked(*reason)
	}
	return nil
}

// kill ends the connection without asking the broker. Whoever waits for an
// answer gets an error.
func (c *conn) kill() { _ = c.raw.Close() }

// do bounds a request that takes no context. A request that hangs, as on a quorum queue
// without a leader, is abandoned: closing the connection would interrupt all groups. If
// it finishes later, undo (optional) reverts it. After an error, the caller must not
// read what the request writes.
func (c *conn) do(ctx context.Context, f func() error, undo func()) error {
	done := make(chan error)
	left := make(chan struct{})
	c.mu.Lock()
	if c.closing {
		c.mu.Unlock()
		return unavailable(amqp091.ErrClosed)
	}
	c.requests.Go(func() {
		err := guarded(f)
		select {
		case done <- err:
		case <-left:
			if undo != nil {
				undo()
			}
			c.abandoned.Add(-1)
		}
	})
	c.mu.Unlock()
	limit := time.NewTimer(callTimeout)
	defer limit.Stop()
	cause := errNoAnswer
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		cause = context.Cause(ctx)
		grace := time.NewTimer(stopGrace)
		defer grace.Stop()
		select {
		case err := <-done:
			return err
		case <-grace.C:
		}
	case <-limit.C:
	}
	if c.abandoned.Add(1) > maxAbandoned {
		time.AfterFunc(abandonGrace, func() {
			if c.abandoned.Load() > maxAbandoned {
				c.kill() // the connection hangs, not just one queue
			}
		})
	}
	close(left)
	return unavailable(cause)
}

// guarded turns a panic into an error: f may call a TopologyBuilder of the user's,
// and no caller outside this goroutine could catch it.
func guarded(f func() error) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("panicked: %v", p)
		}
	}()
	return f()
}

// maxAbandoned bounds the requests of one connection that no caller waits for.
const maxAbandoned = 16

// close closes gracefully, or kills the connection if the broker does not respond.
func (c *conn) close() {
	t := time.AfterFunc(closeTimeout, c.kill)
	defer t.Stop()
	_ = c.Close()
	c.kill()
	<-c.done
	c.mu.Lock()
	c.closing = true
	c.mu.Unlock()
	c.requests.Wait()
}

// pace is the wait between two tries to connect.
func (c Config) pace() backoff.Backoff {
	if r := c.AMQP.Connection.Reconnect; r != nil && r.BackoffInitialInterval > 0 && r.BackoffMaxInterval > 0 {
		return backoff.Backoff{Min: r.BackoffInitialInterval, Max: r.BackoffMaxInterval}
	}
	return backoff.Backoff{Min: 50 * time.Millisecond, Max: 500 * time.Millisecond}
}

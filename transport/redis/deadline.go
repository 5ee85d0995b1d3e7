package redis

import (
	"cmp"
	"context"
	"crypto/tls"
	"net"
	"slices"
	"sync"
	"syscall"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/capbus/gocap/transport/internal/broker"
)

const (
	// slowestRate is the speed, in bytes per second, at which buffers are expected to drain.
	slowestRate = 16 << 10
	// maxDrain limits the time that is allowed for that.
	maxDrain = 2 * broker.Timeout
	// writeBytes is the step in which the progress of a write is observed.
	writeBytes = 64 << 10
)

type dialFunc = func(ctx context.Context, network, addr string) (net.Conn, error)

// watchProgress returns a dialer of progressConns. The other arguments apply if dial is nil.
func watchProgress(dial dialFunc, timeout time.Duration, config *tls.Config) dialFunc {
	if dial == nil {
		dial = goredis.NewDialer(&goredis.Options{DialTimeout: cmp.Or(timeout, 5*time.Second), TLSConfig: config})
	}
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		watched := &progressConn{Conn: conn}
		if raw, ok := conn.(syscall.Conn); ok { // go-redis uses it to discard closed connections
			return struct {
				*progressConn
				rawConn
			}{watched, raw}, nil
		}
		return watched, nil
	}
}

type rawConn = syscall.Conn

// progressConn times out when an exchange stops making progress. Any fixed timeout would be too
// short for a large message on a slow link, or too long for a dead connection.
type progressConn struct {
	net.Conn

	mu                    sync.Mutex
	unanswered            int       // bytes written since the last read; they may still be in a buffer
	readLimit, writeLimit time.Time // the client's own deadlines
}

func (c *progressConn) SetWriteDeadline(t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.writeLimit = t
	return nil
}

func (c *progressConn) SetReadDeadline(t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.readLimit = t
	return nil
}

// deadline returns when the next step counts as stalled. The caller holds mu.
func (c *progressConn) deadline(limit time.Time) time.Time {
	due := time.Now().Add(broker.Timeout + min(maxDrain, time.Duration(c.unanswered)*(time.Second/slowestRate)))
	if !limit.IsZero() && limit.Before(due) {
		return limit
	}
	return due
}

func (c *progressConn) Write(b []byte) (written int, _ error) {
	for part := range slices.Chunk(b, writeBytes) {
		c.mu.Lock()
		c.unanswered += len(part)
		deadline := c.deadline(c.writeLimit)
		c.mu.Unlock()
		if err := c.Conn.SetWriteDeadline(deadline); err != nil {
			return written, err
		}
		n, err := c.Conn.Write(part)
		written += n
		if err != nil {
			return written, err
		}
	}
	return written, nil
}

func (c *progressConn) Read(b []byte) (int, error) {
	c.mu.Lock()
	deadline := c.deadline(c.readLimit)
	c.unanswered = 0
	c.mu.Unlock()
	if err := c.Conn.SetReadDeadline(deadline); err != nil {
		return 0, err
	}
	return c.Conn.Read(b)
}

package remoting

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"
)

// failureMemory is how long after a timeout callers do not wait for a new connection.
const failureMemory = 30 * time.Second

// Pool keeps one connection to each address. After a server has timed out, Get fails at once while
// the pool reconnects, so that a frozen server does not delay the work for the others.
type Pool struct {
	Dialer Dialer
	// Greet is the first request on a connection. Any response shows that the server is running.
	Greet func(c *Conn, ctx context.Context) error

	mu       sync.Mutex
	attempts map[string]*attempt
	closed   bool
}

// attempt is one try to connect. Its results are valid once ready is closed.
type attempt struct {
	cancel   context.CancelFunc
	ready    chan struct{}
	timedOut error // of the previous attempt or connection
	used     time.Time

	conn *Conn
	err  error
}

// Get returns the connection to an address.
func (p *Pool) Get(ctx context.Context, addr string) (*Conn, error) {
	a, err := p.current(ctx, addr)
	if err != nil {
		return nil, err
	}
	select {
	case <-a.ready:
		return a.conn, a.err
	case <-ctx.Done():
		return nil, fmt.Errorf("connect to %s: %w", addr, ctx.Err())
	}
}

func (p *Pool) current(ctx context.Context, addr string) (*attempt, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return nil, net.ErrClosed
	}
	var timedOut error
	if last := p.attempts[addr]; last != nil {
		recent := time.Since(last.used) < failureMemory
		last.used = time.Now()
		select {
		case <-last.ready:
		default:
			return last, last.timedOut
		}
		failure := last.err
		if failure == nil {
			if failure = last.conn.Err(); failure == nil {
				return last, nil
			}
			last.conn.Close()
		}
		if cause, ok := errors.AsType[net.Error](failure); ok && cause.Timeout() && recent {
			timedOut = failure
		}
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	a := &attempt{cancel: cancel, ready: make(chan struct{}), timedOut: timedOut, used: time.Now()}
	if p.attempts == nil {
		p.attempts = map[string]*attempt{}
	}
	p.attempts[addr] = a
	go func() {
		defer close(a.ready)
		defer cancel()
		a.conn, a.err = p.connect(ctx, addr)
	}()
	return a, timedOut
}

func (p *Pool) connect(ctx context.Context, addr string) (*Conn, error) {
	conn, err := p.Dialer.Connect(ctx, addr)
	if err != nil {
		return nil, err
	}
	err = p.Greet(conn, ctx)
	if _, responded := errors.AsType[*Error](err); err != nil && !responded {
		conn.Close()
		return nil, err
	}
	return conn, nil
}

// Close closes all connections. Get fails from then on.
func (p *Pool) Close() {
	p.mu.Lock()
	p.closed = true
	p.mu.Unlock()
	for _, a := range p.attempts {
		a.cancel()
		<-a.ready
		if a.conn != nil {
			a.conn.Close()
		}
	}
}

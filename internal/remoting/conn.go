package remoting

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// timeout is how long a server may be silent while it owes a response.
	timeout = 10 * time.Second
	// maxDelay is how much longer a response may take while others are arriving.
	maxDelay = 2 * time.Minute
	// segmentBytes must be written within timeout. A response may take a second more for each
	// segment of its request, because written bytes can still wait in the system's buffers.
	segmentBytes = 128 << 10
)

// Dialer opens connections. All its fields are optional.
type Dialer struct {
	Dial        func(ctx context.Context, network, addr string) (net.Conn, error)
	TLS         *tls.Config
	Credentials func(ctx context.Context) (Credentials, error)
}

// Conn is a connection to a name server, a broker or a proxy. It carries concurrent requests, and
// fails as a whole if a response is overdue.
type Conn struct {
	addr        string
	socket      net.Conn // below TLS, whose Close can block
	credentials func(ctx context.Context) (Credentials, error)
	requests    chan *call
	changed     chan struct{}
	done        chan struct{}
	lastID      atomic.Int32
	received    atomic.Bool // since the last check for overdue responses
	lacksGet    atomic.Bool // the broker has refused a request that needs the permission Get
	loops       sync.WaitGroup

	mu      sync.Mutex
	pending map[int32]*call
	err     error
}

type call struct {
	id       int32
	data     []byte
	hold     time.Duration // for which the server may keep the request
	due      time.Time     // zero until it is written; guarded by Conn.mu
	response chan *Frame
}

// Connect opens a connection, which the caller must close.
func (d Dialer) Connect(ctx context.Context, addr string) (*Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if d.Dial == nil {
		d.Dial = new(net.Dialer).DialContext
	}
	socket, err := d.Dial(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	stream := socket
	if d.TLS != nil {
		config := d.TLS.Clone()
		host, _, _ := net.SplitHostPort(addr)
		config.ServerName = cmp.Or(config.ServerName, host)
		secured := tls.Client(socket, config)
		if err := secured.HandshakeContext(ctx); err != nil {
			_ = socket.Close()
			return nil, fmt.Errorf("TLS handshake with %s: %w", addr, err)
		}
		stream = secured
	}
	c := &Conn{
		addr: addr, socket: socket, credentials: d.Credentials, pending: map[int32]*call{},
		requests: make(chan *call), changed: make(chan struct{}, 1), done: make(chan struct{}),
	}
	c.loops.Go(func() { c.fail(c.read(stream)) })
	c.loops.Go(func() { c.fail(c.write(stream)) })
	c.loops.Go(func() { c.fail(c.watch()) })
	return c, nil
}

// Close ends the connection and its requests.
func (c *Conn) Close() {
	c.fail(net.ErrClosed)
	c.loops.Wait()
}

// Done is closed when the connection has ended.
func (c *Conn) Done() <-chan struct{} { return c.done }

// MembersChanged gets a value when the members of a joined group have changed.
func (c *Conn) MembersChanged() <-chan struct{} { return c.changed }

// Err returns why the connection has ended, or nil.
func (c *Conn) Err() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.err
}

func (c *Conn) fail(cause error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.err == nil {
		c.err = fmt.Errorf("connection to %s: %w", c.addr, cause)
		close(c.done)
		_ = c.socket.Close()
	}
}

// Call makes a request. With an *Error, it also returns the response.
func (c *Conn) Call(ctx context.Context, code Code, fields Fields, body []byte) (*Frame, error) {
	return c.exchange(ctx, Frame{Code: code, Fields: fields, Body: body}, 0)
}

func (c *Conn) exchange(ctx context.Context, request Frame, hold time.Duration) (*Frame, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	request.Language = "GO"
	request.Version = clientVersion
	request.ID = c.lastID.Add(1)
	if c.credentials != nil {
		limited, cancel := context.WithTimeout(ctx, timeout)
		credentials, err := c.credentials(limited)
		cancel()
		if err != nil {
			return nil, fmt.Errorf("get the credentials: %w", err)
		}
		request.sign(credentials)
	}
	own := &call{id: request.ID, data: request.encode(), hold: hold, response: make(chan *Frame, 1)}
	for requests := c.requests; ; requests = nil {
		select {
		case requests <- own:
		case response := <-own.response:
			return response, response.err()
		case <-c.done:
			return nil, c.Err()
		case <-ctx.Done():
			return nil, fmt.Errorf("wait for %s: %w", c.addr, ctx.Err())
		}
	}
}

// write leaves a request pending even if its caller has given up, so that watch finds a frozen server.
func (c *Conn) write(stream net.Conn) error {
	for {
		var next *call
		select {
		case next = <-c.requests:
		case <-c.done:
			return nil
		}
		c.mu.Lock()
		c.pending[next.id] = next
		c.mu.Unlock()
		for segment := range slices.Chunk(next.data, segmentBytes) {
			_ = stream.SetWriteDeadline(time.Now().Add(timeout)) // Write reports a closed connection
			if _, err := stream.Write(segment); err != nil {
				return err
			}
		}
		c.mu.Lock()
		next.due = time.Now().Add(timeout + next.hold + time.Duration(len(next.data)/segmentBytes)*time.Second)
		c.mu.Unlock()
	}
}

// progressReader notes that bytes have arrived.
type progressReader struct {
	stream   net.Conn
	received *atomic.Bool
}

func (r progressReader) Read(p []byte) (int, error) {
	defer r.received.Store(true)
	return r.stream.Read(p)
}

func (c *Conn) read(stream net.Conn) error {
	in := bufio.NewReader(progressReader{stream, &c.received})
	for {
		f, err := readFrame(in)
		switch {
		case err != nil:
			return err
		case f.Code == goAway:
			return f.err()
		case f.Flag&flagResponse != 0:
			c.mu.Lock()
			if waiting := c.pending[f.ID]; waiting != nil {
				waiting.response <- f
				delete(c.pending, f.ID)
			}
			c.mu.Unlock()
		case f.Code == membersChanged && len(c.changed) == 0:
			c.changed <- struct{}{}
		}
	}
}

// watch returns an error once a response is overdue. On a slow link it can be behind others, so
// arriving bytes extend the wait.
func (c *Conn) watch() error {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	var heard time.Time
	for {
		select {
		case <-tick.C:
		case <-c.done:
			return nil
		}
		if c.received.Swap(false) {
			heard = time.Now()
		}
		if late := c.longestDelay(); late > maxDelay || late > 0 && time.Since(heard) >= timeout {
			return fmt.Errorf("no response: %w", os.ErrDeadlineExceeded)
		}
	}
}

func (c *Conn) longestDelay() (late time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, waiting := range c.pending {
		if !waiting.due.IsZero() {
			late = max(late, time.Since(waiting.due))
		}
	}
	return late
}

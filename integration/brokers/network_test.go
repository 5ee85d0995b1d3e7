package brokers

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// network dials connections that a test can cut or slow down. A nil network only dials.
type network struct {
	// rate is the bytes per second that all connections share in each direction; 0 is no limit.
	rate               int
	outgoing, incoming lane
	// silent hides a cut from the client: its writes still succeed, and no reply arrives.
	silent bool

	mu    sync.Mutex
	conns []net.Conn
	down  bool
}

func (n *network) Dial(kind, addr string) (net.Conn, error) {
	return n.dial(context.Background(), kind, addr)
}

func (n *network) dial(ctx context.Context, kind, addr string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, kind, addr)
	if n == nil || err != nil {
		return conn, err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.down {
		_ = conn.Close()
		return nil, &net.OpError{Op: "dial", Net: kind, Err: os.NewSyscallError("connect", syscall.ECONNREFUSED)}
	}
	n.conns = append(n.conns, conn)
	if n.silent {
		return hideCut(conn), nil
	}
	if n.rate > 0 {
		return slowConn{conn, n}, nil
	}
	return conn, nil
}

// hideCut returns a connection that relays to server, and stays open when a cut closes server.
func hideCut(server net.Conn) net.Conn {
	client, relay := net.Pipe()
	go func() {
		if _, err := io.Copy(relay, server); !errors.Is(err, net.ErrClosed) {
			_ = relay.Close()
		}
	}()
	go func() {
		_, _ = io.Copy(server, relay)
		_, _ = io.Copy(io.Discard, relay) // after a cut, until the client gives up
		_ = server.Close()
	}()
	return client
}

// connections returns how many have been dialed since the last cut.
func (n *network) connections() int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return len(n.conns)
}

// cut closes all connections, and sets whether new ones fail.
func (n *network) cut(down bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, conn := range n.conns {
		_ = conn.Close()
	}
	n.conns, n.down = nil, down
}

// lane is one direction of a slow network.
type lane struct {
	bytes atomic.Int64

	mu   sync.Mutex
	free time.Time // when the bytes so far have passed
}

// pass waits until size bytes have had their turn.
func (l *lane) pass(size, rate int) {
	l.bytes.Add(int64(size))
	l.mu.Lock()
	// The allowance makes up for sleeps that last too long.
	if earliest := time.Now().Add(-20 * time.Millisecond); l.free.Before(earliest) {
		l.free = earliest
	}
	l.free = l.free.Add(time.Duration(size) * time.Second / time.Duration(rate))
	wait := time.Until(l.free)
	l.mu.Unlock()
	time.Sleep(wait)
}

// segmentBytes is how much one connection transfers before the others get their turn.
const segmentBytes = 16 << 10

type slowConn struct {
	net.Conn

	network *network
}

func (c slowConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p[:min(len(p), segmentBytes)])
	c.network.incoming.pass(n, c.network.rate)
	return n, err
}

func (c slowConn) Write(p []byte) (written int, err error) {
	for segment := range slices.Chunk(p, segmentBytes) {
		c.network.outgoing.pass(len(segment), c.network.rate)
		n, err := c.Conn.Write(segment)
		if written += n; err != nil {
			return written, err
		}
	}
	return written, nil
}

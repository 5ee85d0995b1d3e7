package testenv

import (
	"bytes"
	"context"
	"database/sql"
	"net"
	"strings"
	"sync"
	"testing"
	"time"
)

// Hole is a way to a server that can swallow everything, as a network does that
// drops packets: no connection is closed, and nothing is answered.
type Hole struct {
	Addr string // of the way

	listener net.Listener
	conns    sync.WaitGroup

	mu     sync.Mutex
	closed bool
	all    []*wire
	gate   chan struct{} // of new connections
	at     string        // what a client says before its like is swallowed; empty: nothing does
	fell   chan struct{} // closed when a client has said it
}

// wire is a connection.
type wire struct {
	client, server net.Conn
	gate           chan struct{} // closed: bytes pass
}

func (w *wire) close() {
	_ = w.client.Close()
	_ = w.server.Close()
}

// NewHole opens a way to the address of a server. It is closed after the test.
func NewHole(tb testing.TB, to string) *Hole {
	tb.Helper()
	l, err := (&net.ListenConfig{}).Listen(tb.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		tb.Fatal(err)
	}
	h := &Hole{Addr: l.Addr().String(), listener: l, gate: make(chan struct{})}
	close(h.gate)
	h.conns.Go(func() { h.accept(context.WithoutCancel(tb.Context()), to) })
	tb.Cleanup(h.end)
	return h
}

func (h *Hole) accept(ctx context.Context, to string) {
	for {
		in, err := h.listener.Accept()
		if err != nil {
			return
		}
		out, err := (&net.Dialer{}).DialContext(ctx, "tcp", to)
		if err != nil {
			_ = in.Close()
			continue
		}
		w := h.keep(in, out)
		h.conns.Go(func() { h.copy(w, out, in) })
		h.conns.Go(func() { h.copy(w, in, out) })
	}
}

func (h *Hole) end() {
	_ = h.listener.Close()
	h.Open()
	h.mu.Lock()
	h.closed = true
	for _, w := range h.all {
		w.close()
	}
	h.mu.Unlock()
	h.conns.Wait()
}

func (h *Hole) keep(client, server net.Conn) *wire {
	h.mu.Lock()
	defer h.mu.Unlock()
	w := &wire{client, server, h.gate}
	h.all = append(h.all, w)
	if h.closed {
		w.close()
	}
	return w
}

func (h *Hole) copy(w *wire, to, from net.Conn) {
	buf := make([]byte, 32<<10)
	for {
		n, err := from.Read(buf)
		<-h.passing(w, from == w.client, buf[:n]) // a close is not passed on either
		if _, werr := to.Write(buf[:n]); err != nil || werr != nil {
			_ = to.Close()
			return
		}
	}
}

// passing returns the gate, which what a client says may have closed.
func (h *Hole) passing(w *wire, ofClient bool, data []byte) chan struct{} {
	h.mu.Lock()
	defer h.mu.Unlock()
	if ofClient && h.at != "" && bytes.Contains(bytes.ToUpper(data), []byte(h.at)) {
		h.at = ""
		h.swallow()
		close(h.fell)
	}
	return w.gate
}

func (h *Hole) swallow() {
	gate := make(chan struct{})
	for _, w := range h.all {
		if isOpen(w.gate) {
			w.gate = gate
		}
	}
}

// Swallow keeps every byte from now on.
func (h *Hole) Swallow() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.gate = make(chan struct{})
	h.swallow()
}

// Forget keeps every byte of the connections that are there; new ones pass, as
// behind a firewall that has forgotten the old ones.
func (h *Hole) Forget() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.swallow()
}

// ForgetAt forgets the connections when a client says the text, in small or capital
// letters, and that with them. The channel is closed then.
func (h *Hole) ForgetAt(text string) <-chan struct{} {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.at = strings.ToUpper(text)
	h.fell = make(chan struct{})
	return h.fell
}

// Drop has the server find out that clients are gone whose connections are
// swallowed; the clients are not notified.
func (h *Hole) Drop() {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, w := range h.all {
		if !isOpen(w.gate) {
			_ = w.server.Close()
		}
	}
}

// Open lets everything pass, also what was kept.
func (h *Hole) Open() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.at = ""
	open(h.gate)
	for _, w := range h.all {
		open(w.gate)
	}
}

func open(gate chan struct{}) {
	if !isOpen(gate) {
		close(gate)
	}
}

func isOpen(gate chan struct{}) bool {
	select {
	case <-gate:
		return true
	default:
		return false
	}
}

// CheckAbandoned checks that a pool gives up a connection which fall has silenced, after the 5 s
// that opening one may take. It is for Timed tests.
func CheckAbandoned(tb testing.TB, db *sql.DB, fall func()) {
	tb.Helper()
	fall()
	began := time.Now()
	if err := db.PingContext(tb.Context()); err == nil {
		tb.Error("it has answered")
	}
	if took := time.Since(began); took < 4*time.Second || took > 9*time.Second {
		tb.Errorf("it took %s", took)
	}
}

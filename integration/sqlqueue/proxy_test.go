package sqlqueue_test

import (
	"context"
	"io"
	"net"
	"sync"
	"testing"
	"time"
)

// stallingProxy forwards connections to addr and returns its own address. The first
// connection that has read so many bytes from the server pauses once.
func stallingProxy(t *testing.T, addr string, after int64, pause time.Duration) string {
	t.Helper()
	l, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	must(t, err)
	var all sync.WaitGroup
	stall := sync.OnceFunc(func() { <-time.After(pause) })
	forward := func(client net.Conn) {
		defer func() { _ = client.Close() }()
		server, err := (&net.Dialer{}).DialContext(context.WithoutCancel(t.Context()), "tcp", addr)
		if err != nil {
			return
		}
		_ = server.(*net.TCPConn).SetReadBuffer(256 << 10) // or the kernel may buffer the whole result
		all.Go(func() {
			_, _ = io.Copy(server, client)
			_ = server.Close()
		})
		if _, err := io.CopyN(client, server, after); err == nil {
			stall()
			_, _ = io.Copy(client, server)
		}
	}
	all.Go(func() {
		for client, err := l.Accept(); err == nil; client, err = l.Accept() {
			all.Go(func() { forward(client) })
		}
	})
	t.Cleanup(func() {
		_ = l.Close()
		all.Wait()
	})
	return l.Addr().String()
}

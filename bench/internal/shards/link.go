package shards

import (
	"context"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

// link is a proxy whose connections share a limit on the bytes that they send to the server.
type link struct {
	net.Listener

	rate int // per second
	down atomic.Bool

	mu   sync.Mutex
	free time.Time // when the bytes so far have passed
}

// serve returns when the listener and its connections are closed.
func (l *link) serve(ctx context.Context, target string) {
	var copying sync.WaitGroup
	defer copying.Wait()
	for {
		client, err := l.Accept()
		if err != nil {
			return
		}
		server, err := (&net.Dialer{}).DialContext(ctx, "tcp", target)
		if err != nil {
			_ = client.Close()
			continue
		}
		copying.Go(func() {
			_, _ = io.Copy(client, server)
			_ = client.Close()
		})
		copying.Go(func() {
			l.copy(server, client)
			_ = server.Close()
		})
	}
}

func (l *link) copy(to io.Writer, from io.Reader) {
	for buf := make([]byte, 4096); ; {
		n, err := from.Read(buf)
		if err != nil || l.down.Load() {
			return
		}
		time.Sleep(l.reserve(n))
		if _, err := to.Write(buf[:n]); err != nil {
			return
		}
	}
}

func (l *link) reserve(n int) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	if now := time.Now(); l.free.Before(now) {
		l.free = now
	}
	l.free = l.free.Add(time.Duration(n) * time.Second / time.Duration(l.rate))
	return time.Until(l.free)
}

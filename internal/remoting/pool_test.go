package remoting

import (
	"context"
	"errors"
	"net"
	"os"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/internal/testkit/leaktest"
)

func TestMain(m *testing.M) { leaktest.Main(m) }

// poolTo returns a pool whose server passes a successful response to each request to respond.
func poolTo(t *testing.T, respond func(server net.Conn, response []byte)) *Pool {
	t.Helper()
	pool := &Pool{Greet: (*Conn).Ping, Dialer: Dialer{Dial: func(context.Context, string, string) (net.Conn, error) {
		client, server := net.Pipe()
		go func() {
			for request, err := readFrame(server); err == nil; request, err = readFrame(server) {
				respond(server, (&Frame{ID: request.ID, Flag: flagResponse}).encode())
			}
		}()
		return client, nil
	}}}
	t.Cleanup(pool.Close)
	return pool
}

func TestFrozenServerFailsFastUntilItResponds(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var frozen atomic.Bool
		pool := poolTo(t, func(server net.Conn, response []byte) {
			if !frozen.Load() {
				_, _ = server.Write(response)
			}
		})
		conn, err := pool.Get(t.Context(), "a:1")
		if err != nil {
			t.Fatal(err)
		}
		frozen.Store(true)
		impatient, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_ = conn.Ping(impatient)
		time.Sleep(timeout + time.Second)
		for range 60 {
			began := time.Now()
			if _, err := pool.Get(t.Context(), "a:1"); !errors.Is(err, os.ErrDeadlineExceeded) || time.Since(began) > 0 {
				t.Fatalf("Get returned %v after %v", err, time.Since(began))
			}
			time.Sleep(time.Second)
		}
		frozen.Store(false)
		for range 15 {
			time.Sleep(time.Second)
			_, err = pool.Get(t.Context(), "a:1")
		}
		if err != nil {
			t.Errorf("the pool has not reconnected: %v", err)
		}
	})
}

func TestSlowResponseIsNoTimeout(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		pool := poolTo(t, func(server net.Conn, response []byte) {
			for _, b := range response {
				time.Sleep(time.Second)
				_, _ = server.Write([]byte{b})
			}
		})
		began := time.Now()
		if _, err := pool.Get(t.Context(), "a:1"); err != nil || time.Since(began) < 3*timeout {
			t.Errorf("Get returned %v after %v", err, time.Since(began))
		}
	})
}

package rabbitmq_test

import (
	"context"
	"net"
	"strings"
	"testing"
	"time"

	wmamqp "github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/rabbitmq"
)

// promptly runs f with a context that ends after 100 ms, and fails if f takes more
// than a second. It counts ticks, so time in which the process did not run is excluded.
func promptly(t *testing.T, what string, f func(ctx context.Context)) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	begun, done := time.Now(), make(chan struct{})
	go func() {
		defer close(done)
		f(ctx)
	}()
	for range 100 {
		select {
		case <-done:
			t.Logf("%s took %v", what, time.Since(begun))
			return
		case <-time.After(10 * time.Millisecond):
		}
	}
	<-done
	t.Errorf("%s took %v", what, time.Since(begun))
}

// TestMain checks that no goroutine is left.
func TestSilentBroker(t *testing.T) {
	t.Parallel()
	calls := func(t *testing.T, tr *tidy, src transport.Source, body string) {
		t.Helper()
		m := message("a", body)
		promptly(t, "send", func(ctx context.Context) { tr.Send(ctx, []*transport.Message{m}) })
		promptly(t, "check", func(ctx context.Context) { _ = tr.Check(ctx) })
		promptly(t, "declare", func(ctx context.Context) { _ = tr.Declare(ctx, src) })
		promptly(t, "receive", func(ctx context.Context) { _ = tr.Receive(ctx, src, nil) })
		promptly(t, "unpark", func(ctx context.Context) { _, _ = tr.Unpark(ctx, src.Group, "") })
		promptly(t, "close", func(context.Context) { _ = tr.Close() })
	}
	t.Run("dial", func(t *testing.T) {
		t.Parallel()
		hang := func(string, string) (net.Conn, error) { <-t.Context().Done(); return nil, net.ErrClosed }
		tr := open(t, rabbitmq.Config{AMQP: wmamqp.Config{Connection: wmamqp.ConnectionConfig{AmqpConfig: &amqp091.Config{Dial: hang}}}})
		calls(t, tr, retrySource(newName()), "")
	})
	t.Run("handshake", func(t *testing.T) {
		t.Parallel()
		network, address := proxied(t)
		network.Swallow()
		calls(t, open(t, rabbitmq.Config{URL: address}), retrySource(newName()), "")
	})
	for name, size := range map[string]int{"connected": 1, "socket buffer full": 15 << 20} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			network, address := proxied(t)
			tr, src := open(t, rabbitmq.Config{URL: address, Queue: rabbitmq.Classic}), retrySource(newName())
			c := receive(t, tr, src)
			sendOne(t, tr)
			d := c.nextTry(1)
			network.Swallow()
			promptly(t, "fail", func(ctx context.Context) { _, _ = d.Fail(ctx, errHandler) })
			promptly(t, "ending a receiver", func(context.Context) { c.stop() })
			calls(t, tr, src, strings.Repeat("x", size))
		})
	}
}

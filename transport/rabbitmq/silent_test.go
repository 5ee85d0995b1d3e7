package rabbitmq_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	wmamqp "github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/rabbitmq"
)

// errGaveUp is the cause of a context that the test has ended.
var errGaveUp = errors.New("the caller gave up")

// interrupted runs f with a context that ends after 100 ms. The call must not be ended by
// a timeout of the transport's own. It returns how long f took.
func interrupted(t *testing.T, what string, f func(ctx context.Context) error) time.Duration {
	t.Helper()
	ctx, cancel := context.WithTimeoutCause(t.Context(), 100*time.Millisecond, errGaveUp)
	defer cancel()
	begun := time.Now()
	err := testwait.Call(t, what, func() error { return f(ctx) })
	if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, transport.ErrBusy) || strings.Contains(fmt.Sprint(err), "the broker did not respond in time") {
		t.Errorf("%s has outlasted its context: %v", what, err)
	}
	return time.Since(begun)
}

// TestMain checks that no goroutine is left.
func TestSilentBroker(t *testing.T) {
	t.Parallel()
	for name, silence := range silences() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			silence(t, func(what string, f func(context.Context) error) { interrupted(t, what, f) })
		})
	}
}

//nolint:paralleltest // timed tests run alone
func TestTimedSilentBroker(t *testing.T) {
	testenv.Timed(t)
	for name, silence := range silences() {
		t.Run(name, func(t *testing.T) {
			silence(t, func(what string, f func(context.Context) error) {
				testenv.WantWithin(t, what, interrupted(t, what, f), 2*time.Second)
			})
		})
	}
}

// checkCall checks a call that gets no answer.
type checkCall func(what string, f func(context.Context) error)

// silences returns, for each moment at which a broker can fall silent, a function that
// makes every call in that state.
func silences() map[string]func(*testing.T, checkCall) {
	calls := func(check checkCall, tr *tidy, src transport.Source, body string) {
		m := message("a", body)
		check("send", func(ctx context.Context) error { return tr.Send(ctx, []*transport.Message{m})[0] })
		check("check", tr.Check)
		check("declare", func(ctx context.Context) error { return tr.Declare(ctx, src) })
		check("receive", func(ctx context.Context) error { return tr.Receive(ctx, src, nil) })
		check("unpark", func(ctx context.Context) error { _, err := tr.Unpark(ctx, src.Group, ""); return err })
		check("close", func(context.Context) error { _ = tr.Close(); return nil })
	}
	connected := func(size int) func(*testing.T, checkCall) {
		return func(t *testing.T, check checkCall) {
			t.Helper()
			network, address := proxied(t)
			tr, src := open(t, rabbitmq.Config{URL: address, Queue: rabbitmq.Classic}), retrySource(newName())
			c := receive(t, tr, src)
			sendOne(t, tr)
			d := c.nextTry(1)
			network.Swallow()
			check("fail", func(ctx context.Context) error { _, err := d.Fail(ctx, errHandler); return err })
			check("ending a receiver", func(context.Context) error { c.stop(); return nil })
			calls(check, tr, src, strings.Repeat("x", size))
		}
	}
	return map[string]func(*testing.T, checkCall){
		"dial": func(t *testing.T, check checkCall) {
			t.Helper()
			hang := func(string, string) (net.Conn, error) { <-t.Context().Done(); return nil, net.ErrClosed }
			tr := open(t, rabbitmq.Config{AMQP: wmamqp.Config{Connection: wmamqp.ConnectionConfig{AmqpConfig: &amqp091.Config{Dial: hang}}}})
			calls(check, tr, retrySource(newName()), "")
		},
		"handshake": func(t *testing.T, check checkCall) {
			t.Helper()
			network, address := proxied(t)
			network.Swallow()
			calls(check, open(t, rabbitmq.Config{URL: address}), retrySource(newName()), "")
		},
		"connected":          connected(1),
		"socket buffer full": connected(15 << 20),
	}
}

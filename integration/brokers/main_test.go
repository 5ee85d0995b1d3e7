// Package brokers tests the Kafka, NATS and Redis transports, all transports under adverse
// conditions, and one scenario on pairs of storage and transport. The build tag pulsar adds Pulsar.
package brokers

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"log/slog"
	"net/http/httptest"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/integration/internal/rocketnode"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

func TestMain(m *testing.M) {
	slog.SetDefault(slog.New(slog.NewTextHandler(harness.LogOutput(), nil)))
	harness.Main(m, map[string]func(){"matrix": matrixChild}, stopPulsar, rocketnode.Stop)
}

//nolint:gochecknoglobals // short names for the helpers that most tests use
var (
	newBus     = harness.MemoryBus
	listen     = harness.Listen
	newMessage = harness.Message
	mentions   = harness.Mentions
	wantReason = harness.WantReason
	wantNote   = harness.WantNote
)

// adapter is what the transports with a layout implement.
type adapter interface {
	transport.Transport
	transport.Declarer
	transport.Versioned
	transport.Validator
	transport.Verifier
	transport.Auditor
	io.Closer
}

// A layout is a transport with one way of mapping topics.
type layout struct {
	name string
	// prepare creates an empty namespace, and returns a function that opens transports in it.
	prepare func(t *testing.T) func(*network) adapter
}

func layouts() []layout {
	return append(pulsarLayouts(), kafkaLayout("kafka", ""), kafkaLayout("kafka-shared", "all"), natsLayout(), redisLayout("redis", ""), redisLayout("redis-shared", "all"), rocketMQLayout())
}

func eachLayout(t *testing.T, test func(t *testing.T, open func(*network) adapter)) {
	t.Helper()
	testenv.Slow(t)
	for _, l := range layouts() {
		t.Run(l.name, func(t *testing.T) {
			t.Parallel()
			test(t, l.prepare(t))
		})
	}
}

const refresh = 100 * time.Millisecond

func uniqueName() string { return "t" + cap.NewID()[24:] }

func closing(t *testing.T, tr adapter) adapter {
	t.Helper()
	t.Cleanup(func() { harness.Must(t, tr.Close()) })
	return tr
}

func newStore() *memstore.Store { return memstore.New(memstore.Config{}) }

// pause paces a loop that publishes.
func pause() { time.Sleep(2 * time.Millisecond) }

// send retries until the broker has stored each text.
func send(t *testing.T, tr transport.Transport, topic string, texts ...string) {
	t.Helper()
	for _, text := range texts {
		msgs := []*transport.Message{newMessage(topic, text)}
		testwait.Eventually(t, "the message is sent", func() bool { return tr.Send(t.Context(), msgs)[0] == nil })
	}
}

func declare(t *testing.T, tr adapter, group string, topics ...string) {
	t.Helper()
	harness.Must(t, tr.Declare(t.Context(), transport.Source{Group: group + ".v1", Topics: topics}))
}

// peek receives n messages without acknowledging them.
func peek(t *testing.T, tr transport.Transport, topic string, n int) (msgs []*transport.Message) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testwait.Timeout)
	defer cancel()
	collect := func(_ context.Context, batch []transport.Delivery) {
		for _, d := range batch {
			msgs = append(msgs, d.Message())
		}
		if len(msgs) == n {
			cancel()
		}
	}
	var err error
	// Like the engine, it tries again: a new Kafka has no coordinator until a group asks for one.
	testwait.Eventually(t, "the broker is available", func() bool {
		err = tr.Receive(ctx, transport.Source{Group: "g.v1", Topics: []string{topic}, Window: n}, collect)
		return len(msgs) > 0 || !errors.Is(err, transport.ErrUnavailable)
	})
	harness.Must(t, err)
	if len(msgs) != n {
		t.Fatalf("received %d messages, want %d", len(msgs), n)
	}
	return msgs
}

func roundTrip(t *testing.T, tr adapter) {
	t.Helper()
	bus, seen := listen(t, closing(t, tr), "order.*", subscribe.Ordered())
	seen.WaitFor(t, harness.PublishRange(t, bus, "order.placed", 0, 3))
}

const secret = "s3cr,et"

// wantRefusal checks that a bus without subscriptions does not start.
func wantRefusal(t *testing.T, tr adapter, want string) {
	t.Helper()
	bus := newBus(t, closing(t, tr))
	err := bus.Start(t.Context())
	if err == nil {
		harness.Stop(t, bus)
	}
	if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error()+tr.Traits().Destination, secret[:4]) {
		t.Errorf("Start returned %v, want an error with %q and without the password", err, want)
	}
}

func run(t *testing.T, stdin, program string, args ...string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testwait.Timeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, testenv.Program(t, program), args...) //nolint:gosec // the tests choose the arguments
	cmd.Stdin, cmd.Stderr = strings.NewReader(stdin), t.Output()
	out, err := cmd.Output()
	harness.Must(t, err)
	return string(out)
}

// certificates returns matching TLS settings for 127.0.0.1.
func certificates() (server, client *tls.Config) {
	source := httptest.NewTLSServer(nil)
	defer source.Close()
	roots := x509.NewCertPool()
	roots.AddCert(source.Certificate())
	return &tls.Config{Certificates: source.TLS.Certificates}, &tls.Config{RootCAs: roots}
}

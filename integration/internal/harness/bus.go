package harness

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"go.mongodb.org/mongo-driver/v2/mongo"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

// ShortLease is the FallbackWindow for tests that wait for a takeover. It must exceed
// the longest write under the race detector.
const ShortLease = 3 * time.Second

// Never is an interval that does not elapse during a test.
const Never = 10 * time.Minute

// Options returns bus options with short intervals, after applying the changes in
// order.
func Options(s storage.Storage, tr transport.Transport, change ...func(*cap.Options)) cap.Options {
	opts := cap.Options{
		Storage: s, Transport: tr, Registry: &subscribe.Registry{}, DefaultGroupName: "service",
		Logger:         slog.New(slog.NewTextHandler(LogOutput(), &slog.HandlerOptions{Level: slog.LevelWarn})),
		FallbackWindow: ShortLease, PollInterval: 100 * time.Millisecond, FailedRetryInterval: 100 * time.Millisecond,
		ImmediateRetries: 1, Concurrency: 4,
		OrderPerTopic: tr != nil && tr.Traits().SharedTopicSetting != "", // the test has chosen the layout
	}
	for _, f := range change {
		f(&opts)
	}
	return opts
}

// NewBus builds a bus from Options, without starting it.
func NewBus(tb testing.TB, s storage.Storage, tr transport.Transport, change ...func(*cap.Options)) *cap.Bus {
	tb.Helper()
	bus, err := cap.New(Options(s, tr, change...))
	Must(tb, err)
	return bus
}

// Start starts a bus, which stops when the test ends.
func Start(tb testing.TB, bus *cap.Bus) *cap.Bus {
	tb.Helper()
	Must(tb, testenv.Started(tb.Context(), bus))
	tb.Cleanup(func() { Stop(tb, bus) })
	return bus
}

// StartBus is NewBus followed by Start.
func StartBus(tb testing.TB, s storage.Storage, tr transport.Transport, change ...func(*cap.Options)) *cap.Bus {
	tb.Helper()
	return Start(tb, NewBus(tb, s, tr, change...))
}

// Stop stops a bus, and passes the result to Stopped.
func Stop(tb testing.TB, bus *cap.Bus) {
	tb.Helper()
	Stopped(tb, bus.Stop(context.WithoutCancel(tb.Context())))
}

// Stopped checks the result of a stop. It tolerates a timeout while releasing the lease, which
// then expires.
func Stopped(tb testing.TB, err error) {
	tb.Helper()
	if mongo.IsTimeout(err) && strings.HasPrefix(err.Error(), "cap: stop: mongodb: leave") {
		return
	}
	var late interface{ Timeout() bool }
	if err != nil && (!errors.As(err, &late) || !late.Timeout() || !strings.HasPrefix(err.Error(), "cap: stop: gormstore: release lease")) {
		tb.Error(err)
	}
}

// Subscribe returns a subscription in the group "g".
func Subscribe[T any](topic string, fn func(context.Context, T) error, opts ...subscribe.Option) subscribe.Subscription {
	return subscribe.To(topic, fn, append([]subscribe.Option{subscribe.Group("g")}, opts...)...)
}

// WithSubscriptions sets the subscriptions. It also sets a lease that survives a busy
// machine, so that handler runs can be counted.
func WithSubscriptions(subs ...subscribe.Subscription) func(*cap.Options) {
	return func(o *cap.Options) {
		o.Subscriptions = subs
		o.FallbackWindow = 20 * time.Second
	}
}

// WithShortLease sets ShortLease. Put it after WithSubscriptions.
func WithShortLease(o *cap.Options) { o.FallbackWindow = ShortLease }

// WithQueue makes q the transport.
func WithQueue(q *memqueue.Queue) func(*cap.Options) {
	return func(o *cap.Options) { o.Transport = q }
}

// WithQuickRetry shortens the wait before an unroutable message is sent again.
func WithQuickRetry(o *cap.Options) { o.FailedRetryInterval = 50 * time.Millisecond }

// PublishRange publishes the numbers in [from, to) as strings, ten per transaction,
// and returns them.
func PublishRange(t *testing.T, bus *cap.Bus, topic string, from, to int) (ids []string) {
	t.Helper()
	for n := from; n < to; n += 10 {
		Must(t, bus.InTx(t.Context(), func(ctx context.Context, tx cap.Tx) error {
			for i := n; i < min(n+10, to); i++ {
				ids = append(ids, fmt.Sprint(i))
				if err := bus.Publish(ctx, tx, topic, fmt.Sprint(i)); err != nil {
					return err
				}
			}
			return nil
		}))
	}
	return ids
}

// LogOutput is standard error if GOCAP_TEST_LOG is set, and discards otherwise.
func LogOutput() io.Writer {
	if os.Getenv("GOCAP_TEST_LOG") != "" {
		return os.Stderr
	}
	return io.Discard
}

// LogBuffer collects log output. It is safe for concurrent use.
type LogBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *LogBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *LogBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

// WithLog sends the bus's log to l.
func WithLog(l *LogBuffer, level slog.Level) func(*cap.Options) {
	return func(o *cap.Options) { o.Logger = slog.New(slog.NewTextHandler(l, &slog.HandlerOptions{Level: level})) }
}

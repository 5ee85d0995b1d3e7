package capwm_test

import (
	"context"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/testkit/leaktest"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

func TestMain(m *testing.M) { leaktest.Main(m) }

// inbox keeps what handlers got.
type inbox struct {
	mu  sync.Mutex
	got []*cap.Message
}

func (i *inbox) handle(_ context.Context, m *cap.Message) error {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.got = append(i.got, m)
	return nil
}

// messages returns them when the bus has had its time.
func (i *inbox) messages() []*cap.Message {
	pass(5 * time.Second)
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.got
}

// pass lets fake time pass.
func pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// running is a bus on the memory adapters.
func running(t *testing.T, subs ...subscribe.Subscription) *cap.Bus {
	t.Helper()
	bus, err := cap.New(cap.Options{
		Storage: memstore.New(memstore.Config{}), Transport: memqueue.New(memqueue.Config{}),
		Registry: &subscribe.Registry{}, Subscriptions: subs, DefaultGroupName: "test",
		FailedRetryCount: 2, Logger: slog.New(slog.DiscardHandler),
	})
	must(t, err)
	must(t, bus.Start(t.Context()))
	t.Cleanup(func() {
		must(t, bus.Stop(context.WithoutCancel(t.Context())))
	})
	return bus
}

func must(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}

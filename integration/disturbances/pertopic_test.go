package disturbances

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"testing"

	"go.uber.org/fx"
	"go.uber.org/fx/fxtest"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/captest"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

// ledger has the balance of one order. A careful one refunds only what it has charged.
type ledger struct {
	careful bool
	cents   atomic.Int64
	charged atomic.Bool
}

func (l *ledger) handle(_ context.Context, cents int64) error {
	switch {
	case cents == 0 && l.careful && !l.charged.Load():
		return errors.New("there is no charge yet")
	case cents == 0:
		l.cents.Store(0)
	case !l.charged.Load(): // a repeat changes nothing
		l.cents.Store(cents)
		l.charged.Store(true)
	}
	return nil
}

func (l *ledger) subscriptions(opts ...subscribe.Option) []subscribe.Subscription {
	return []subscribe.Subscription{subscribe.To("order.placed", l.handle, opts...), subscribe.To("order.cancelled", l.handle, opts...)}
}

func (l *ledger) placeAndCancel(t *testing.T, bus *cap.Bus) {
	t.Helper()
	publish(t, bus, "order.placed", 500)
	if lucky(t) {
		captest.Drain(t, bus)
	}
	publish(t, bus, "order.cancelled", 0)
	captest.RequireHandled(t, bus)
	equal(t, l.cents.Load(), 0)
}

func perTopic(option bool) func(*cap.Options) {
	return func(o *cap.Options) { o.OrderPerTopic = option }
}

func siblingsPerTopic(t *testing.T, correct bool) {
	t.Helper()
	l := &ledger{careful: correct}
	l.placeAndCancel(t, captest.NewWith(t, perTopic(true), l.subscriptions()...))
}

func patternPerTopic(t *testing.T, correct bool) {
	t.Helper()
	l := &ledger{careful: correct}
	l.placeAndCancel(t, captest.NewWith(t, perTopic(true), subscribe.To("order.*", l.handle)))
}

// Only a shared topic helps here, because the inbox keeps the order of arrival.
func sharedOrderPerTopic(t *testing.T, correct bool) {
	t.Helper()
	l := new(ledger)
	l.placeAndCancel(t, captest.NewWith(t, func(o *cap.Options) {
		o.OrderPerTopic = !correct
		o.TopicNamePrefix = "shop"
		o.GroupNamePrefix = "eu"
		o.Version = "v2"
	}, l.subscriptions(subscribe.OrderedWith("orders"))...))
}

func providedTransportPerTopic(t *testing.T, correct bool) {
	t.Helper()
	l := &ledger{careful: correct}
	opts := cap.Options{
		Storage: memstore.New(memstore.Config{}), Registry: new(subscribe.Registry), DefaultGroupName: "test",
		OrderPerTopic: true, Logger: slog.New(slog.DiscardHandler),
	}
	var bus *cap.Bus
	app := fxtest.New(t, fx.NopLogger, fx.Supply(captest.Disturbable(t, opts)), fx.Populate(&bus),
		fx.Provide(cap.Module, func() transport.Transport { return memqueue.New(memqueue.Config{}) }),
		cap.Handlers(func() []subscribe.Subscription { return l.subscriptions() }))
	defer app.RequireStart().RequireStop()
	l.placeAndCancel(t, bus)
}

func TestOrderPerTopicKeepsTheOrderWithinATopic(t *testing.T) {
	t.Parallel()
	for name, opts := range map[string][]subscribe.Option{"by default": nil, "in a shared order": {subscribe.OrderedWith("orders")}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			captest.Disturb(t, func(t *testing.T) {
				t.Helper()
				var placed, cancelled atomic.Int64
				lastIn := func(topic string, last *atomic.Int64) subscribe.Subscription {
					return subscribe.To(topic, func(_ context.Context, n int64) error { last.Store(n); return nil }, opts...)
				}
				bus := captest.NewWith(t, perTopic(true), lastIn("order.placed", &placed), lastIn("order.cancelled", &cancelled))
				for n := range int64(3) {
					publish(t, bus, "order.placed", n)
					publish(t, bus, "order.cancelled", n)
				}
				captest.RequireHandled(t, bus)
				equal(t, placed.Load(), 2)
				equal(t, cancelled.Load(), 2)
			})
		})
	}
}

func TestALateTopicArrivesWithoutDrain(t *testing.T) {
	t.Parallel()
	captest.Disturb(t, func(t *testing.T) {
		t.Helper()
		var seen harness.Journal
		bus := captest.NewWith(t, perTopic(true), subscribe.To("a", seen.Handle))
		harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "a", "late", cap.WithKey("k")))
		seen.WaitFor(t, []string{"late"})
	})
}

func TestOrderPerTopicAlsoAppliesOutsideDisturb(t *testing.T) {
	t.Parallel()
	for _, option := range []bool{false, true} {
		var refunds harness.Journal
		bus := captest.NewWith(t, perTopic(option),
			subscribe.To("order.placed", func(context.Context, string) error { return errors.New("the price is missing") }),
			subscribe.To("order.cancelled", refunds.Handle))
		for _, topic := range []string{"order.placed", "order.cancelled"} {
			harness.Must(t, bus.Publish(t.Context(), cap.NoTx, topic, "7", cap.WithKey("7")))
		}
		captest.Drain(t, bus)
		equal(t, refunds.Len() == 1, option)
	}
}

func TestADisturbablePublisherNeedsNoTransport(t *testing.T) {
	t.Parallel()
	captest.Disturb(t, func(t *testing.T) {
		t.Helper()
		var l ledger
		worker := captest.NewWith(t, perTopic(true), l.subscriptions()...)
		api, err := cap.New(captest.Disturbable(t, cap.Options{Storage: worker.Options().Storage, Registry: new(subscribe.Registry), OrderPerTopic: true}))
		harness.Must(t, err)
		publish(t, api, "order.placed", 500)
		worker.Wake()
		captest.RequireHandled(t, worker)
		equal(t, l.cents.Load(), 500)
	})
}

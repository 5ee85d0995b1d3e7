package bustest_test

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/internal/testkit/leaktest"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

func TestMain(m *testing.M) { leaktest.Main(m) }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

type order struct {
	ID   int
	Note string
}

// shop is several services on one broker, each with its own storage.
type shop struct {
	*testing.T

	topicPrefix string
	queue       *memqueue.Queue
	services    operator.Services
	buses       map[string]*cap.Bus
	locked      atomic.Value // the name of the service whose storage does not answer the operator
}

// inShop runs a test in virtual time.
func inShop(t *testing.T, test func(s *shop)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := &shop{T: t, queue: memqueue.New(memqueue.Config{}), buses: map[string]*cap.Bus{}}
		defer func() {
			for _, bus := range s.buses {
				must(t, bus.Stop(t.Context()))
			}
		}()
		test(s)
	})
}

func (s *shop) start(name string, subs ...subscribe.Subscription) {
	s.Helper()
	store := memstore.New(memstore.Config{})
	bus, err := cap.New(cap.Options{
		Storage: store, Transport: s.queue, Subscriptions: subs, DefaultGroupName: name, TopicNamePrefix: s.topicPrefix,
		Registry: &subscribe.Registry{}, Logger: slog.New(slog.DiscardHandler),
	})
	must(s.T, err)
	must(s.T, bus.Start(s.Context()))
	op, err := operator.New(faultstore.Wrap(store, faultstore.Hooks{Before: func(ctx context.Context, _ faultstore.Call) error {
		if s.locked.Load() == name {
			<-ctx.Done()
		}
		return ctx.Err()
	}}), operator.Config{})
	must(s.T, err)
	s.buses[name], s.services = bus, append(s.services, op.Named(name))
}

// open starts the usual services. Shipping rejects the order 295.
func (s *shop) open() {
	s.Helper()
	s.start("orders")
	s.start("billing", subscribe.To("order.placed", forward("order.paid")))
	s.start("mail", subscribe.To("order.*", func(context.Context, order) error { return nil }))
	s.start("shipping", subscribe.To("order.paid", func(ctx context.Context, o order) error {
		if o.ID == 295 {
			return subscribe.Reject(errors.New("no such address"))
		}
		return forward("parcel.sent")(ctx, o)
	}))
}

func forward(topic string) func(context.Context, order) error {
	return func(ctx context.Context, o order) error { return cap.Publish(ctx, nil, topic, o) }
}

// place publishes an order, and lets everything follow.
func (s *shop) place(o order, opts ...cap.PublishOption) (id string) {
	s.Helper()
	id = cap.NewID()
	must(s.T, s.buses["orders"].Publish(s.Context(), cap.NoTx, "order.placed", o, append(opts, cap.WithID(id))...))
	time.Sleep(6 * time.Second)
	return id
}

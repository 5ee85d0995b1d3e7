package ordering

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/kafka"
	"github.com/capbus/gocap/transport/memqueue"
	"github.com/capbus/gocap/transport/nats"
	"github.com/capbus/gocap/transport/redis"
	"github.com/capbus/gocap/transport/sqlqueue"
	"github.com/capbus/gocap/transport/sqlqueue/pgqueue"
)

// shop places and cancels orders. Its billing service has no option for the order.
type shop struct {
	store   storage.Storage
	connect func(*cap.Options) // gives a bus its transport
	others  int                // further siblings, which change how a storage reads their heads
	usesTx  bool
}

// run waits until two instances have handled all messages, and returns the orders that they have refunded too early.
func (s shop) run(t *testing.T) (early []string) {
	t.Helper()
	var calls harness.Journal
	var tried sync.Map
	charge := func(ctx context.Context, order string) error {
		if _, again := tried.LoadOrStore(order, true); !again {
			return subscribe.Snooze(200 * time.Millisecond)
		}
		if s.usesTx {
			if _, err := cap.TxFromContext(ctx); err != nil {
				return err
			}
		}
		return calls.Handle(ctx, "charge "+order)
	}
	refund := func(ctx context.Context, order string) error { return calls.Handle(ctx, "refund "+order) }
	subs := []subscribe.Subscription{harness.Subscribe("order.placed", charge), harness.Subscribe("order.cancelled", refund)}
	for n := range s.others {
		subs = append(subs, harness.Subscribe(fmt.Sprint("order.other", n), calls.Handle))
	}
	for range 2 {
		harness.StartBus(t, s.store, nil, s.connect, harness.WithSubscriptions(subs...))
	}
	publisher := harness.StartBus(t, memstore.New(memstore.Config{}), nil, s.connect, harness.WithSubscriptions())
	var orders, want []string
	for n := range 20 {
		order := fmt.Sprint("order-", n)
		orders = append(orders, order)
		want = append(want, "charge "+order, "refund "+order)
		for _, topic := range []string{"order.placed", "order.cancelled"} {
			harness.Must(t, publisher.Publish(t.Context(), cap.NoTx, topic, order, cap.WithKey(order)))
		}
	}
	calls.WaitFor(t, want)
	got := calls.Entries()
	return slices.DeleteFunc(orders, func(order string) bool {
		return slices.Index(got, "charge "+order) < slices.Index(got, "refund "+order)
	})
}

func TestSiblingsKeepTheOrderOnEachStorage(t *testing.T) {
	t.Parallel()
	eachStorage(t, func(t *testing.T, store storage.Storage, usesTx bool) {
		t.Helper()
		s := shop{store: store, connect: harness.WithQueue(memqueue.New(memqueue.Config{})), others: 1}
		if usesTx {
			s.others = 38
			s.usesTx = true
		}
		if early := s.run(t); len(early) > 0 {
			t.Errorf("with %d siblings, %q were refunded before they were charged", s.others+2, early)
		}
	})
}

// connecting gives each bus a transport of its own, which is closed when the test ends.
func connecting[T interface {
	transport.Transport
	Close() error
}, C any](t *testing.T, open func(C) T, cfg C) func(*cap.Options) {
	t.Helper()
	return func(o *cap.Options) {
		tr := open(cfg)
		t.Cleanup(func() { harness.Must(t, tr.Close()) })
		o.Transport = tr
	}
}

func startNATS(t *testing.T) (url string) {
	t.Helper()
	s, err := server.NewServer(&server.Options{Host: "127.0.0.1", Port: server.RANDOM_PORT, JetStream: true, StoreDir: t.TempDir(), NoSigs: true})
	harness.Must(t, err)
	s.Start()
	t.Cleanup(func() {
		s.Shutdown()
		s.WaitForShutdown()
	})
	if !s.ReadyForConnections(testwait.Timeout) {
		t.Fatal("the NATS server did not start")
	}
	return s.ClientURL()
}

func TestSiblingsKeepTheOrderOnEachTransport(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	for name, connect := range map[string]func(t *testing.T, unique string) func(*cap.Options){
		"rabbitmq": func(t *testing.T, _ string) func(*cap.Options) {
			t.Helper()
			rabbit := harness.NewRabbit(t)
			return func(o *cap.Options) { rabbit.Clone(t).Options(o) }
		},
		"sqlqueue": func(t *testing.T, _ string) func(*cap.Options) {
			t.Helper()
			return connecting(t, sqlqueue.New, sqlqueue.Config{Driver: pgqueue.Driver(), DSN: harness.NewPostgres(t), MaxConns: 3})
		},
		"nats": func(t *testing.T, _ string) func(*cap.Options) {
			t.Helper()
			return connecting(t, nats.New, nats.Config{URL: startNATS(t), AllowLoss: true})
		},
		"kafka": func(t *testing.T, unique string) func(*cap.Options) {
			t.Helper()
			connect := connecting(t, kafka.New, kafka.Config{Brokers: testenv.Kafka(t), Topic: unique, Partitions: 2})
			return func(o *cap.Options) {
				connect(o)
				o.Version = unique // for a consumer group of its own
			}
		},
		"redis": func(t *testing.T, unique string) func(*cap.Options) {
			t.Helper()
			return connecting(t, redis.New, redis.Config{URL: testenv.Redis(t), Prefix: unique, Stream: "all", AllowLoss: true})
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			unique := "shop" + strings.ReplaceAll(cap.NewID(), "-", "")[20:]
			s := shop{store: harness.NewStore(t, "postgres"), connect: connect(t, unique)}
			if early := s.run(t); len(early) > 0 {
				t.Errorf("%q were refunded before they were charged", early)
			}
		})
	}
}

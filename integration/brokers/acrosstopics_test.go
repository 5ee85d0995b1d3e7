package brokers

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	goredis "github.com/redis/go-redis/v9"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/awssim"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/cutover"
	"github.com/capbus/gocap/transport/kafka"
	"github.com/capbus/gocap/transport/memqueue"
	"github.com/capbus/gocap/transport/nats"
	"github.com/capbus/gocap/transport/rabbitmq"
	"github.com/capbus/gocap/transport/redis"
	"github.com/capbus/gocap/transport/rocketmq"
	"github.com/capbus/gocap/transport/sqs"
	"github.com/capbus/gocap/transport/wmadapter"
)

// billing has the tutorial's two handlers. An entry of its journal is a topic and an order.
type billing struct{ seen harness.Journal }

const placed, cancelled = "order.placed", "order.cancelled"

func (b *billing) subscriptions() []subscribe.Subscription {
	charge := func(ctx context.Context, order string) error {
		time.Sleep(5 * time.Millisecond) // so that a refund that does not wait comes first
		return b.seen.Handle(ctx, placed+" "+order)
	}
	refund := func(ctx context.Context, order string) error { return b.seen.Handle(ctx, cancelled+" "+order) }
	return []subscribe.Subscription{harness.Subscribe(placed, charge), harness.Subscribe(cancelled, refund)}
}

func (b *billing) options(store storage.Storage, tr transport.Transport) cap.Options {
	return harness.Options(store, tr, harness.WithSubscriptions(b.subscriptions()...), func(o *cap.Options) { o.OrderPerTopic = false })
}

func (b *billing) start(t *testing.T, store storage.Storage, tr transport.Transport) *cap.Bus {
	t.Helper()
	bus, err := cap.New(b.options(store, tr))
	harness.Must(t, err)
	harness.Start(t, bus)
	testwait.Eventually(t, "billing receives", func() bool { return bus.Health(t.Context()).Groups[0].Receivers > 0 })
	return bus
}

// wantChargedThenRefunded waits until each order has had both messages, and checks that it had them once and in order.
func (b *billing) wantChargedThenRefunded(t *testing.T, orders []string) {
	t.Helper()
	var want []string
	for _, order := range orders {
		want = append(want, placed+" "+order, cancelled+" "+order)
	}
	b.seen.WaitFor(t, want)
	entries := b.seen.Entries()
	for pair := range slices.Chunk(want, 2) {
		charges, refunds := b.seen.Count(pair[0]), b.seen.Count(pair[1])
		if charges != 1 || refunds != 1 {
			t.Errorf("%q is handled %d times, and %q %d times", pair[0], charges, pair[1], refunds)
		}
		if slices.Index(entries, pair[1]) < slices.Index(entries, pair[0]) {
			t.Errorf("%q is handled before %q", pair[1], pair[0])
		}
	}
}

// placeAndCancel returns the ids of n orders.
func placeAndCancel(t *testing.T, shop *cap.Bus, name string, n int) (orders []string) {
	t.Helper()
	for i := range n {
		order := fmt.Sprint(name, i)
		for _, topic := range []string{placed, cancelled} {
			if err := shop.Publish(t.Context(), cap.NoTx, topic, order, cap.WithKey(order)); err != nil {
				t.Error(err) // it may run on a goroutine of its own
			}
		}
		orders = append(orders, order)
		pause()
	}
	return orders
}

// everyLayout has each transport with each way of mapping topics. Those that never start need no server.
func everyLayout() map[string]func(*testing.T) opener {
	all := map[string]func(*testing.T) opener{}
	for _, l := range layouts() {
		all[l.name] = func(t *testing.T) opener {
			t.Helper()
			open := l.prepare(t)
			return func(n *network) transport.Transport { return open(n) }
		}
	}
	for _, f := range append(capFixtures(), rabbitFixture(), postgresFixture(), mariaDBFixture()) {
		all[f.name] = f.plain
	}
	all["sqs-shared"] = sqsFixture().plain
	all["memqueue"] = func(*testing.T) opener {
		queue := memqueue.New(memqueue.Config{})
		return func(*network) transport.Transport { return queue }
	}
	all["nats-subjects"] = func(t *testing.T) opener {
		t.Helper()
		return natsOpener(t, nats.Config{URL: startNATS(t, nil).ClientURL(), AllowLoss: true, Stream: "shop", Subjects: []string{"order.>"}})
	}
	all["cutover-to-redis"] = func(t *testing.T) opener {
		t.Helper()
		return movingTo(redisOpener(t, redis.Config{}, goredis.UniversalOptions{Addrs: []string{runRedis(t, "port", "")}}))
	}
	all["cutover-to-kafka"] = func(t *testing.T) opener { t.Helper(); return movingTo(plainKafka(t)) }
	for name, open := range unconnectedLayouts() {
		all[name] = func(t *testing.T) opener {
			t.Helper()
			return func(*network) transport.Transport {
				tr := open()
				t.Cleanup(func() { harness.Must(t, tr.Close()) })
				return tr
			}
		}
	}
	return all
}

func movingTo(next opener) opener {
	return func(n *network) transport.Transport {
		return cutover.New(cutover.Config{SendTo: memqueue.New(memqueue.Config{}), AlsoReceive: next(n)})
	}
}

type closable interface {
	transport.Transport
	Close() error
}

func unconnectedLayouts() map[string]func() closable {
	onSQS := func(cfg sqs.Config) func() closable {
		cfg.AWS = awssim.Config("http://127.0.0.1:1", "", nil)
		cfg.Account = awssim.Account
		return func() closable { return sqs.New(cfg) }
	}
	all := map[string]func() closable{
		"sqs": onSQS(sqs.Config{}), "sqs-existing": onSQS(sqs.Config{Existing: true}), "cap-sqs": onSQS(sqs.Config{DotNetCAP: true}),
		"kafka-keyhash": func() closable { return kafka.New(kafka.Config{KeyHash: kafka.FNV1a}) },
		"kafka-groups":  func() closable { return kafka.New(kafka.Config{Groups: map[string]string{"g.v1": "billing"}}) },
		"rocketmq-routes": func() closable {
			return rocketmq.New(rocketmq.Config{Routes: map[string]rocketmq.Route{placed: {Topic: "placed"}, cancelled: {Topic: "cancelled"}}})
		},
		"watermill-queues": func() closable {
			cfg := rabbitmq.Config{WatermillQueues: true}
			cfg.AMQP.Queue.Durable = true
			return rabbitmq.New(cfg)
		},
		"wmadapter": func() closable {
			ch := gochannel.NewGoChannel(gochannel.Config{}, nil)
			return wmadapter.New(wmadapter.Config{Name: "gochannel", Publisher: ch, Subscriber: wmadapter.Shared(ch), NoQueue: true, InFlight: true})
		},
	}
	addPulsarOfCAP(all)
	return all
}

// givenLayouts are dictated by other clients, so there is nothing to choose.
func givenLayouts() []string {
	return []string{"cap-kafka", "cap-nats", "cap-redis", "cap-sqs", "pulsar-cap", "kafka-groups", "rocketmq-routes", "watermill-queues", "wmadapter"}
}

// refusedLayouts has the setting that each refusal names.
func refusedLayouts() map[string]string {
	return map[string]string{
		"kafka": "kafka.Config.Topic", "kafka-keyhash": "kafka.Config.Topic", "cutover-to-kafka": "kafka.Config.Topic",
		"redis": "redis.Config.Stream", "cutover-to-redis": "redis.Config.Stream",
		"sqs": "sqs.Config.Topic", "sqs-existing": "sqs.Config.Topic", "pulsar": "pulsar.Config.Topic",
	}
}

func TestDefaultOrderAcrossTopics(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	for name, prepare := range everyLayout() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			open := prepare(t)
			opts := new(billing).options(newStore(), open(nil))
			_, err := cap.New(opts)
			if setting := refusedLayouts()[name]; setting != "" {
				if _, ok := errors.AsType[*cap.FieldError](err); !ok || !strings.Contains(err.Error(), "set "+setting) {
					t.Errorf("New returned %v", err)
				}
				opts.OrderPerTopic = true
				_, err = cap.New(opts)
				harness.Must(t, err)
				return
			}
			harness.Must(t, err)
			if !slices.Contains(givenLayouts(), name) {
				chargeAndRefund(t, open)
			}
		})
	}
}

func chargeAndRefund(t *testing.T, open opener) {
	t.Helper()
	const orders = 200
	var b billing
	store := newStore()
	first := b.start(t, store, open(nil))
	shop := harness.StartBus(t, newStore(), open(nil), harness.WithSubscriptions(), harness.WithQuickRetry)
	b.wantChargedThenRefunded(t, placeAndCancel(t, shop, "live", orders))

	harness.Stop(t, first)
	backlog := placeAndCancel(t, shop, "stopped", orders)
	if shop.Options().Transport.Traits().LocalQueue == "" { // without a broker, they wait in the outbox
		waitSent(t, shop)
	}
	instances := []*cap.Bus{b.start(t, store, open(nil)), b.start(t, store, open(nil))}
	b.wantChargedThenRefunded(t, backlog)

	var during []string
	for i, old := range instances {
		var traffic sync.WaitGroup
		next := open(nil)
		traffic.Go(func() { during = append(during, placeAndCancel(t, shop, fmt.Sprint("rollout", i, "-"), orders/2)...) })
		b.start(t, store, next)
		harness.Stop(t, old)
		traffic.Wait()
	}
	b.wantChargedThenRefunded(t, during)
}

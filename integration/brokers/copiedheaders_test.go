package brokers

import (
	"context"
	"encoding/json"
	"slices"
	"strconv"
	"testing"
	"time"

	natsgo "github.com/nats-io/nats.go"
	amqp091 "github.com/rabbitmq/amqp091-go"
	goredis "github.com/redis/go-redis/v9"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/idempotency"
	"github.com/capbus/gocap/idempotency/memtracker"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/kafka"
	"github.com/capbus/gocap/transport/nats"
	"github.com/capbus/gocap/transport/redis"
)

const itemTopic = "item.ordered"

// A splitter is a plain client that publishes to itemTopic, with the options of a bus on its broker.
type splitter struct {
	options func(*cap.Options)
	put     func(headers map[string]string, body []byte)
}

func TestItemsWithTheHeadersOfTheirOrder(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	for name, open := range map[string]func(*testing.T) splitter{"kafka": kafkaSplitter, "nats": natsSplitter, "redis": redisSplitter, "rabbitmq": rabbitSplitter} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, store, seen := open(t), newStore(), new(harness.Journal)
			split := func(order string, items ...string) {
				for _, item := range items {
					s.put(map[string]string{
						transport.HeaderID: order, transport.HeaderTopic: "order.placed", transport.HeaderSentTime: "2026-01-02T03:04:05Z", transport.HeaderKey: "k",
					}, []byte(strconv.Quote(item)))
				}
			}
			start := func(foreign ...string) *cap.Bus {
				return harness.StartBus(t, store, nil, s.options, harness.WithSubscriptions(harness.Subscribe(itemTopic, seen.Handle)),
					func(o *cap.Options) { o.ForeignTopics = foreign })
			}
			bus := start()
			split("first", "a", "a", "b", "b", "c")
			op, err := bus.Operator()
			harness.Must(t, err)
			testwait.Eventually(t, "retries have handled the items", func() bool {
				_, err := op.RetryMatching(t.Context(), operator.Filter{Box: operator.Received, States: []operator.State{operator.Failed}}, operator.Bulk{})
				return err == nil && seen.Len() >= 3
			})
			harness.Stop(t, bus)

			start("item.*")
			split("first", "a", "b", "c")
			split("second", "d", "e", "e", "f")
			want := []string{"a", "b", "c", "d", "e", "f"}
			seen.WaitFor(t, want)
			seen.Exactly(t, want)
			if n := len(store.Records(storage.Inbox)); n != len(want) {
				t.Errorf("the inbox has %d rows, want %d", n, len(want))
			}
		})
	}
}

// The default exchange leaves no trace of another topic.
func TestItemsThatAreForwardedStraightToAQueue(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	r, store := harness.NewRabbit(t), newStore()
	var seen harness.Journal
	bus := harness.StartBus(t, store, nil, r.Options, harness.WithSubscriptions(harness.Subscribe("order.placed", seen.Handle)))
	id := cap.NewID()
	forward := func(sent string, items ...string) {
		for _, item := range items {
			headers := amqp091.Table{transport.HeaderID: id, transport.HeaderTopic: "order.placed", transport.HeaderSentTime: sent}
			r.WithChannel(t, func(ch *amqp091.Channel) {
				(&harness.Rabbit{}).Put(t, ch, "g."+r.Version, amqp091.Publishing{Headers: headers, Body: []byte(strconv.Quote(item))})
			})
		}
	}
	forward("2026-01-02T03:04:05Z", "a", "a")
	forward("2026-01-03T03:04:05Z", "a second publication of the id")
	forward("2026-01-02T03:04:05Z", "b", "b", "c")
	testwait.Eventually(t, "the other items are kept", func() bool { return len(store.Records(storage.Inbox)) == 3 })
	seen.WaitFor(t, []string{"a"})

	op, err := bus.Operator()
	harness.Must(t, err)
	retried, err := op.RetryMatching(t.Context(), operator.Filter{Box: operator.Received, States: []operator.State{operator.Failed}}, operator.Bulk{})
	if err != nil || retried.Done != 2 {
		t.Fatalf("the retry returned %+v, %v; want 2 messages", retried, err)
	}
	want := []string{"a", "b", "c"}
	seen.WaitFor(t, want)
	seen.Exactly(t, want)
}

func TestItemsThatAreForwardedToAGroupWithoutAnInbox(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	r := harness.NewRabbit(t)
	var seen harness.Journal
	parked := make(chan string, 10)
	once := subscribe.With(idempotency.Middleware(memtracker.New(memtracker.Config{}), idempotency.MessageID))
	harness.StartBus(t, newStore(), nil, r.Options,
		harness.WithSubscriptions(harness.Subscribe("order.placed", seen.Handle, once, subscribe.BrokerRetry(1, time.Second), subscribe.Concurrency(1))),
		func(o *cap.Options) {
			o.FailedThresholdCallback = func(_ context.Context, f cap.FailedInfo) { parked <- string(f.Message.Body) }
		})
	headers := amqp091.Table{transport.HeaderID: cap.NewID(), transport.HeaderTopic: "order.placed", transport.HeaderSentTime: "2026-01-02T03:04:05Z"}
	for _, item := range []string{"a", "a", "b", "c"} {
		r.WithChannel(t, func(ch *amqp091.Channel) {
			(&harness.Rabbit{}).Put(t, ch, r.Queue("g"), amqp091.Publishing{Headers: headers, Body: []byte(strconv.Quote(item))})
		})
		seen.Wait(t, 1)
	}
	testwait.Eventually(t, "the other items are parked", func() bool { return len(parked) >= 2 })
	if got := slices.Sorted(slices.Values([]string{<-parked, <-parked})); !slices.Equal(got, []string{`"b"`, `"c"`}) {
		t.Errorf("%s are parked, want b and c", got)
	}
	seen.Exactly(t, []string{"a"})
}

func TestForwardedItemsAreNoDuplicatesOfAnOldVersionsMessage(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	old, next, store := harness.NewRabbit(t), harness.NewRabbit(t), newStore()
	var seen harness.Journal
	headers := amqp091.Table{transport.HeaderID: cap.NewID(), transport.HeaderTopic: "order.placed", transport.HeaderSentTime: "2026-01-02T03:04:05Z"}
	forward := func(r *harness.Rabbit, item string) {
		r.WithChannel(t, func(ch *amqp091.Channel) {
			(&harness.Rabbit{}).Put(t, ch, r.Queue("g"), amqp091.Publishing{Headers: headers, Body: []byte(strconv.Quote(item))})
		})
	}
	subs := harness.WithSubscriptions(harness.Subscribe("order.placed", seen.Handle))
	bus := harness.StartBus(t, store, nil, old.Options, subs)
	forward(old, "a")
	seen.Wait(t, 1)
	harness.Stop(t, bus)

	harness.StartBus(t, store, nil, next.Options, subs, func(o *cap.Options) { o.AlsoVersions = []string{old.Version} })
	for _, item := range []string{"a", "b", "c"} {
		forward(next, item)
	}
	seen.WaitFor(t, []string{"b"})
	testwait.Eventually(t, "the last item is kept", func() bool { return len(store.Records(storage.Inbox)) == 3 })
	seen.Exactly(t, []string{"a", "b"})
}

func withTransport(tr transport.Transport) func(*cap.Options) {
	return func(o *cap.Options) { o.Transport = tr }
}

func kafkaSplitter(t *testing.T) splitter {
	t.Helper()
	cfg, _ := kafkaConfig(t)
	client := kafkaClient(t, cfg.Brokers, kgo.UnknownTopicRetries(-1))
	return splitter{withTransport(closing(t, kafka.New(cfg))), func(headers map[string]string, body []byte) {
		r := &kgo.Record{Topic: cfg.Prefix + itemTopic, Key: []byte("k"), Value: body}
		for name, value := range headers {
			r.Headers = append(r.Headers, kgo.RecordHeader{Key: name, Value: []byte(value)})
		}
		harness.Must(t, client.ProduceSync(t.Context(), r).FirstErr())
	}}
}

func natsSplitter(t *testing.T) splitter {
	t.Helper()
	url := startNATS(t, nil).ClientURL()
	js := natsClient(t, url)
	return splitter{withTransport(closing(t, nats.New(nats.Config{URL: url, AllowLoss: true}))), func(headers map[string]string, body []byte) {
		msg := &natsgo.Msg{Subject: "gocap." + itemTopic, Header: natsgo.Header{}, Data: body}
		for name, value := range headers {
			msg.Header.Set(name, value)
		}
		_, err := js.PublishMsg(t.Context(), msg)
		harness.Must(t, err)
	}}
}

func redisSplitter(t *testing.T) splitter {
	t.Helper()
	cfg, client := redisConfig(t)
	return splitter{withTransport(closing(t, redis.New(cfg))), func(headers map[string]string, body []byte) {
		encodedHeaders, err := json.Marshal(headers)
		harness.Must(t, err)
		encodedBody, err := json.Marshal(body) // as .NET CAP writes it
		harness.Must(t, err)
		harness.Must(t, client.XAdd(t.Context(), &goredis.XAddArgs{Stream: cfg.Prefix + itemTopic, Values: []any{"headers", encodedHeaders, "body", encodedBody}}).Err())
	}}
}

func rabbitSplitter(t *testing.T) splitter {
	t.Helper()
	r := harness.NewRabbit(t)
	return splitter{r.Options, func(headers map[string]string, body []byte) {
		p := amqp091.Publishing{Headers: amqp091.Table{}, Body: body}
		for name, value := range headers {
			p.Headers[name] = value
		}
		r.WithChannel(t, func(ch *amqp091.Channel) { r.Put(t, ch, itemTopic, p) })
	}}
}

package brokers

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/cutover"
	"github.com/capbus/gocap/transport/kafka"
	"github.com/capbus/gocap/transport/redis"
)

// topicMove has a shop, and two instances of a service whose groups have siblings and a pattern.
type topicMove struct {
	t                *testing.T
	separate, shared func() transport.Transport
	log              harness.LogBuffer

	shopStore, billingStore *memstore.Store
	shop                    *cap.Bus
	instances               [2]*cap.Bus
	billed, audited         harness.Journal
	published               []string // each is a key, a topic and a number
}

func (m *topicMove) logger() *slog.Logger {
	return slog.New(slog.NewTextHandler(&m.log, &slog.HandlerOptions{Level: slog.LevelWarn}))
}

func (m *topicMove) cutover(sendTo, alsoReceive func() transport.Transport) func() transport.Transport {
	return func() transport.Transport {
		return cutover.New(cutover.Config{SendTo: sendTo(), AlsoReceive: alsoReceive(), QuietPeriod: time.Second, Logger: m.logger()})
	}
}

// deploy replaces one instance at a time, the shop's first.
func (m *topicMove) deploy(open func() transport.Transport, perTopic bool) {
	replace := func(old *cap.Bus, store *memstore.Store, subs ...subscribe.Subscription) *cap.Bus {
		bus := harness.StartBus(m.t, store, open(), harness.WithSubscriptions(subs...), func(o *cap.Options) {
			o.OrderPerTopic = perTopic
			o.Logger = m.logger()
		})
		wantHealthy(m.t, bus)
		if old != nil {
			harness.Stop(m.t, old)
		}
		return bus
	}
	charge := func(ctx context.Context, text string) error {
		time.Sleep(5 * time.Millisecond)
		return m.billed.Handle(ctx, text)
	}
	audit := func(ctx context.Context, text string) error { // its pattern also matches the name of the shared topic
		if info, _ := cap.InfoFromContext(ctx); !strings.Contains(text, " "+info.Message.Topic+" ") {
			m.t.Errorf("%q has the topic %s", text, info.Message.Topic)
		}
		return m.audited.Handle(ctx, text)
	}
	m.shop = replace(m.shop, m.shopStore)
	for i, old := range m.instances {
		m.instances[i] = replace(old, m.billingStore, harness.Subscribe(placed, charge), harness.Subscribe(cancelled, m.billed.Handle),
			subscribe.To("#", audit, subscribe.Group("audit")))
	}
}

// during publishes while a step runs, through a bus that only writes to the shop's outbox.
func (m *topicMove) during(step func()) {
	outbox := harness.NewBus(m.t, m.shopStore, nil)
	ctx, cancel := context.WithCancel(m.t.Context())
	var traffic sync.WaitGroup
	defer traffic.Wait()
	defer cancel()
	traffic.Go(func() {
		for n := 0; n < 20 || ctx.Err() == nil; n++ {
			key := fmt.Sprint("key", n%sequenceKeys)
			for _, topic := range []string{placed, cancelled} {
				text := fmt.Sprint(key, " ", topic, " ", len(m.published))
				if err := outbox.Publish(context.WithoutCancel(ctx), cap.NoTx, topic, text, cap.WithKey(key)); err != nil {
					m.t.Error(err)
				}
				m.published = append(m.published, text)
			}
			time.Sleep(50 * time.Millisecond)
		}
	})
	step()
}

// catchUp waits for what an operator can see: empty outboxes, no backlog in the broker, and empty inboxes.
func (m *topicMove) catchUp() {
	waitSent(m.t, m.shop)
	bus := m.instances[0]
	counter, _ := transport.As[transport.BacklogCounter](bus.Options().Transport)
	for group, topics := range map[string][]string{"g.v1": {placed, cancelled}, "audit.v1": {"#"}} {
		testwait.Eventually(m.t, "the broker has no backlog", func() bool {
			n, err := counter.Backlog(m.t.Context(), transport.Source{Group: group, Topics: topics})
			return err == nil && n == 0
		})
	}
	testwait.Eventually(m.t, "the inbox has no backlog", func() bool {
		return !slices.ContainsFunc(rows(m.t, bus, operator.Received), func(row *operator.Message) bool { return row.State != operator.Succeeded })
	})
}

func (m *topicMove) waitDrained() {
	for _, bus := range m.instances {
		for _, group := range []string{"g.v1", "audit.v1"} {
			wantNote(m.t, bus, "is drained for group "+group)
		}
	}
}

// verify checks that each message was handled once, and in the order of its key within its topic. From a message on, that
// order includes the earlier messages of the other topic.
func (m *topicMove) verify(sharedFrom int) {
	for _, seen := range []*harness.Journal{&m.billed, &m.audited} {
		seen.WaitFor(m.t, m.published)
		seen.Exactly(m.t, m.published)
		entries := seen.Entries()
		last := map[string]int{} // the latest position, by key, and by key and topic
		for i, text := range m.published {
			words := strings.Fields(text)
			key, keyAndTopic := words[0], words[0]+words[1]
			position := slices.Index(entries, text)
			if position < last[keyAndTopic] || i >= sharedFrom && position < last[key] {
				m.t.Fatalf("%q has overtaken an earlier message; the shared topic begins at %d", text, sharedFrom)
			}
			last[keyAndTopic] = position
			last[key] = max(last[key], position)
		}
	}
	wantHealthy(m.t, m.shop, m.instances[0], m.instances[1])
	if alarms := slices.Concat(linesWith(m.log.String(), "level=ERROR"), linesWith(m.log.String(), "had lost")); len(alarms) > 0 {
		m.t.Errorf("the log has %q", alarms)
	}
}

func movesToASharedTopic() map[string]func(*topicMove) {
	return map[string]func(*topicMove){
		"kafka": func(m *topicMove) {
			separate, _ := kafkaConfig(m.t)
			separate.Logger = m.logger()
			separate.RefreshInterval = time.Second
			shared := separate
			shared.Topic = "shop"
			shared.Partitions = 12 // so many that Kafka would also give some to a member that reads the separate topics
			m.separate = func() transport.Transport { return closing(m.t, kafka.New(separate)) }
			m.shared = func() transport.Transport { return closing(m.t, kafka.New(shared)) }
		},
		"redis": func(m *topicMove) {
			separate := redis.Config{URL: "redis://" + runRedis(m.t, "port", ""), Logger: m.logger()}
			shared := separate
			shared.Prefix = "shared:"
			shared.Stream = "shop"
			m.separate = func() transport.Transport { return closing(m.t, redis.New(separate)) }
			m.shared = func() transport.Transport { return closing(m.t, redis.New(shared)) }
		},
	}
}

// These are the steps in docs/transports.md.
func TestRunningServicesMoveToASharedTopic(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	const perTopic, acrossTopics = true, false
	for name, connect := range movesToASharedTopic() {
		for _, stops := range []int{1, 2} {
			t.Run(fmt.Sprintf("%s with %d stops", name, stops), func(t *testing.T) {
				t.Parallel()
				m := &topicMove{t: t, shopStore: newStore(), billingStore: newStore()}
				connect(m)
				m.deploy(m.separate, perTopic)
				m.during(func() {})

				m.during(func() { m.deploy(m.cutover(m.separate, m.shared), perTopic) })
				m.catchUp()
				m.deploy(m.cutover(m.shared, m.separate), perTopic)
				if stops == 2 {
					m.during(m.waitDrained)
					m.catchUp()
				}
				m.waitDrained()
				m.deploy(m.shared, acrossTopics)

				sharedFrom := len(m.published)
				m.during(func() { m.deploy(m.shared, acrossTopics) })
				m.verify(sharedFrom)
			})
		}
	}
}

func TestASecondCutoverReportsNoLoss(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	url := "redis://" + runRedis(t, "port", "")
	store := newStore()
	for _, prefixes := range [][2]string{{"first:", "second:"}, {"second:", "third:"}} {
		from := closing(t, redis.New(redis.Config{URL: url, Prefix: prefixes[0]}))
		to := closing(t, redis.New(redis.Config{URL: url, Prefix: prefixes[1]}))
		var seen harness.Journal
		bus := harness.StartBus(t, store, cutover.New(cutover.Config{SendTo: from, AlsoReceive: to}), harness.WithSubscriptions(harness.Subscribe(placed, seen.Handle)))
		seen.WaitFor(t, harness.PublishRange(t, bus, placed, 0, 1))
		wantNoLoss(t, from, to)
		harness.Stop(t, bus)
	}

	harness.Must(t, redisClient(t, url).Del(t.Context(), "third:"+placed).Err())
	from := closing(t, redis.New(redis.Config{URL: url, Prefix: "second:"}))
	to := closing(t, redis.New(redis.Config{URL: url, Prefix: "third:"}))
	swapped := cutover.New(cutover.Config{SendTo: to, AlsoReceive: from})
	wantReason(t, harness.StartBus(t, store, swapped, harness.WithSubscriptions(harness.Subscribe(placed, new(harness.Journal).Handle))), "disappeared")
}

func TestCutoverBetweenKafkaClustersReportsNoLoss(t *testing.T) {
	t.Parallel()
	open := func() adapter {
		return closing(t, kafka.New(kafka.Config{Brokers: startKafka(t).ListenAddrs()[0], Partitions: 1, RefreshInterval: refresh}))
	}
	from, to := open(), open()
	bus, seen := listen(t, cutover.New(cutover.Config{SendTo: from, AlsoReceive: to}), placed)
	send(t, from, placed, "on the old cluster")
	send(t, to, placed, "on the new cluster")
	seen.Wait(t, 2)
	harness.Stop(t, bus) // which records the positions
	wantNoLoss(t, from, to)
}

func TestCutoverRefusesTwoLayoutsWithOneRedisPrefix(t *testing.T) {
	t.Parallel()
	behind := func(sentinel, stream string) redis.Config {
		return redis.Config{Stream: stream, Options: &goredis.UniversalOptions{MasterName: "mymaster", Addrs: []string{sentinel}}}
	}
	for name, c := range map[string]struct {
		from, to redis.Config
		refused  bool
	}{
		"one prefix":       {to: redis.Config{Stream: "shop"}, refused: true},
		"another prefix":   {to: redis.Config{Prefix: "shared:", Stream: "shop"}},
		"another database": {to: redis.Config{URL: "redis://localhost:6379/1", Stream: "shop"}},
		"one Sentinel":     {from: behind("127.0.0.1:1", ""), to: behind("127.0.0.1:1", "shop"), refused: true},
		"two Sentinels":    {from: behind("127.0.0.1:1", ""), to: behind("127.0.0.1:2", "shop")},
	} {
		tr := cutover.New(cutover.Config{SendTo: closing(t, redis.New(c.from)), AlsoReceive: closing(t, redis.New(c.to))})
		_, err := cap.New(harness.Options(newStore(), tr)) // it connects to nothing
		if (err != nil) != c.refused || c.refused && !strings.Contains(err.Error(), "another Config.Prefix") {
			t.Errorf("with %s, New returned %v", name, err)
		}
	}
}

package upgrade

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	natsgo "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	amqp "github.com/rabbitmq/amqp091-go"
	goredis "github.com/redis/go-redis/v9"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/transport/rabbitmq"
)

// brokerState is what a broker holds, as its own client reports it.
type brokerState struct {
	names          []string // of its streams, groups and buckets
	unacknowledged int
}

// broker is a layout that a format has released.
type broker struct {
	name   string
	format int
	shared string
	start  func(t *testing.T) (service.Broker, func() brokerState)
}

func brokers() []broker {
	return []broker{
		{"rabbitmq", 1, "", useRabbitMQ},
		{"kafka", 2, "", startKafka},
		{"kafka-shared", 2, "all", startKafka},
		{"nats", 2, "", startNATS},
		{"redis", 2, "", startRedis},
		{"redis-shared", 2, "all", startRedis},
		{"sqs", 3, "", useSQS},
		{"sqs-shared", 3, "all", useSQS},
		{"rocketmq", 7, "", useRocketMQ},
	}
}

func (b broker) deploy(t *testing.T) *deployment {
	t.Helper()
	d := newService(t, "postgres", harness.NewDSN(t, "postgres"))
	d.cfg.Broker, d.inspect = b.start(t)
	d.cfg.Broker.Shared = b.shared
	return d
}

// testBrokerData checks that the groups continue where the release has stopped, with the
// messages that it has left in the broker.
func testBrokerData(t *testing.T, d *deployment, oldProgram, newProgram string) {
	t.Helper()
	var events []service.Event
	publish := func(in *instance) {
		from := len(events)
		for i := range 30 {
			events = append(events, service.Event{Name: fmt.Sprint("event-", len(events)), Key: []string{"", "a", "b"}[i%3]})
		}
		in.do("publish", events[from:]...)
	}
	old := start(t, oldProgram, "old", d.cfg)
	publish(old)
	wantOneEffectEach(t, events, d.drain(len(events)))
	old.stop()
	// Without these rows, a group that starts over repeats its effects.
	must(t, d.db.Exec("DELETE FROM cap_received").Error)

	publisher := start(t, oldProgram, "old publisher", d.with())
	publish(publisher)
	testwait.Eventually(t, "all are sent", func() bool { return d.count(d.db.Table("cap_published").Where("expires_at IS NULL")) == 0 })
	publisher.stop()
	before := d.inspect()
	if len(before.names) == 0 || before.unacknowledged == 0 {
		t.Fatalf("the release has left %+v", before)
	}

	current := start(t, newProgram, "new", d.cfg)
	wantOneEffectEach(t, events, d.drain(len(events)))
	current.stop()
	after := d.inspect()
	for _, name := range before.names {
		if !slices.Contains(after.names, name) {
			t.Errorf("%s is gone; the broker has %q", name, after.names)
		}
	}
}

func useRabbitMQ(t *testing.T) (service.Broker, func() brokerState) {
	t.Helper()
	b := service.Broker{Kind: "rabbitmq", Address: testenv.RabbitMQ(t), Version: "t" + cap.NewID()[24:]}
	conn, err := amqp.Dial(b.Address)
	must(t, err)
	t.Cleanup(func() { must(t, conn.Close()) })
	ch, err := conn.Channel()
	must(t, err)
	queues := []string{"plain." + b.Version, "keyed." + b.Version}
	t.Cleanup(func() {
		for _, name := range queues {
			_, err := ch.QueueDelete(name, false, false, false)
			must(t, err)
		}
		must(t, ch.ExchangeDelete(rabbitmq.DefaultExchange+"."+b.Version, false, false))
	})
	return b, func() brokerState {
		s := brokerState{names: queues}
		for _, name := range s.names {
			q, err := ch.QueueDeclarePassive(name, true, false, false, false, nil)
			must(t, err)
			s.unacknowledged += q.Messages
		}
		return s
	}
}

func startKafka(t *testing.T) (service.Broker, func() brokerState) {
	t.Helper()
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.GroupMinSessionTimeout(time.Second))
	must(t, err)
	t.Cleanup(cluster.Close)
	admin, err := kadm.NewOptClient(kgo.SeedBrokers(cluster.ListenAddrs()...))
	must(t, err)
	t.Cleanup(admin.Close)
	return service.Broker{Kind: "kafka", Address: cluster.ListenAddrs()[0]}, func() (s brokerState) {
		topics, err := admin.ListTopics(t.Context())
		must(t, err)
		lags, err := admin.Lag(t.Context(), "plain.v1", "keyed.v1")
		must(t, err)
		must(t, lags.Error())
		s.names = topics.Names()
		for group, l := range lags {
			s.names = append(s.names, "group "+group)
			s.unacknowledged += int(l.Lag.Total())
		}
		return s
	}
}

func startNATS(t *testing.T) (service.Broker, func() brokerState) {
	t.Helper()
	node, err := server.NewServer(&server.Options{Host: "127.0.0.1", Port: server.RANDOM_PORT, JetStream: true, StoreDir: t.TempDir(), NoSigs: true})
	must(t, err)
	node.Start()
	t.Cleanup(func() { node.Shutdown(); node.WaitForShutdown() })
	if !node.ReadyForConnections(testwait.Timeout) {
		t.Fatal("the NATS server did not start")
	}
	conn, err := natsgo.Connect(node.ClientURL())
	must(t, err)
	t.Cleanup(conn.Close)
	js, err := jetstream.New(conn, jetstream.WithDefaultTimeout(testwait.Timeout))
	must(t, err)
	return service.Broker{Kind: "nats", Address: node.ClientURL()}, func() (s brokerState) {
		stream, err := js.Stream(t.Context(), "gocap")
		must(t, err)
		consumers := stream.ListConsumers(t.Context())
		for c := range consumers.Info() {
			s.names = append(s.names, "consumer "+c.Name)
			s.unacknowledged += int(c.NumPending) + c.NumAckPending //nolint:gosec // a small count
		}
		must(t, consumers.Err())
		bucket, err := js.KeyValue(t.Context(), "gocap_groups")
		must(t, err)
		keys, err := bucket.ListKeysFiltered(t.Context(), "group.>")
		must(t, err)
		for key := range keys.Keys() {
			s.names = append(s.names, key)
		}
		return s
	}
}

func startRedis(t *testing.T) (service.Broker, func() brokerState) {
	t.Helper()
	node := testenv.StartRedis(t)
	client := goredis.NewClient(&goredis.Options{Addr: node.Addr, ReadTimeout: testwait.Timeout})
	t.Cleanup(func() { must(t, client.Close()) })
	return service.Broker{Kind: "redis", Address: node.DSN}, func() (s brokerState) {
		keys, err := client.Keys(t.Context(), "*").Result()
		must(t, err)
		for _, key := range keys {
			switch client.Type(t.Context(), key).Val() { // leases are strings, and come and go
			case "set":
				for _, member := range client.SMembers(t.Context(), key).Val() {
					s.names = append(s.names, key+" "+member)
				}
			case "stream":
				groups, err := client.XInfoGroups(t.Context(), key).Result()
				must(t, err)
				for _, g := range groups {
					s.names = append(s.names, key+" "+g.Name)
					s.unacknowledged += int(g.Pending + g.Lag)
				}
			}
		}
		return s
	}
}

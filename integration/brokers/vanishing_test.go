package brokers

import (
	"testing"
	"time"

	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/awssim"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/integration/internal/rocketnode"
	"github.com/capbus/gocap/internal/remoting"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/rabbitmq"
	"github.com/capbus/gocap/transport/redis"
	"github.com/capbus/gocap/transport/rocketmq"
	"github.com/capbus/gocap/transport/sqs"
)

// Every broker can lose a group's queue, so a fixture without that condition fails the test.
func TestVanishedQueueIsReportedAsALoss(t *testing.T) {
	t.Parallel()
	eachFixture(t, func(fixture) bool { return true }, func(t *testing.T, f fixture) {
		t.Helper()
		t.Parallel()
		if f.vanishing == nil {
			t.Fatal("the fixture cannot delete a queue")
		}
		for _, state := range []string{"running", "paused"} {
			t.Run(state, func(t *testing.T) {
				t.Parallel()
				open, remove := f.vanishing(t)
				bus, seen := listen(t, open(nil), "order.placed")
				seen.WaitFor(t, harness.PublishRange(t, bus, "order.placed", 0, 3))
				wantHealthy(t, bus)

				if state == "paused" {
					harness.Must(t, bus.Pause("g"))
					testwait.Eventually(t, "the receiver ends", func() bool { return bus.Health(t.Context()).Groups[0].Receivers == 0 })
				}
				remove()
				harness.Must(t, bus.Resume("g"))
				wantReason(t, bus, "gocap reconcile, and send them again with gocap replay")

				publisher := open(nil)
				testwait.Eventually(t, "messages arrive again", func() bool {
					publisher.Send(t.Context(), []*transport.Message{newMessage("order.placed", "again")})
					return seen.Count("again") > 0
				})
			})
		}
	})
}

// No process sees the queue vanish, so only the database knows that it has existed.
func TestQueueThatVanishesDuringARestartIsReportedAsALoss(t *testing.T) {
	t.Parallel()
	eachFixture(t, func(fixture) bool { return true }, func(t *testing.T, f fixture) {
		t.Helper()
		t.Parallel()
		open, remove := f.vanishing(t)
		store := newStore()
		var seen harness.Journal
		start := func(topics ...string) *cap.Bus {
			var subs []subscribe.Subscription
			for _, topic := range topics {
				subs = append(subs, harness.Subscribe(topic, seen.Handle))
			}
			return harness.StartBus(t, store, open(nil), harness.WithSubscriptions(subs...))
		}
		bus := start("order.placed")
		seen.WaitFor(t, harness.PublishRange(t, bus, "order.placed", 0, 3))
		harness.Stop(t, bus)

		bus = start("order.placed", "order.paid") // a new topic is no loss
		wantHealthy(t, bus)
		harness.Stop(t, bus)

		remove()
		bus = start("order.placed", "order.paid")
		wantReason(t, bus, "gocap reconcile, and send them again with gocap replay")
		seen.WaitFor(t, harness.PublishRange(t, bus, "order.placed", 3, 6))
		harness.Stop(t, bus)

		wantHealthy(t, start("order.placed", "order.paid")) // the restart acknowledges the loss
	})
}

func TestRedisGroupWithOnlyWildcardsReportsItsLossAfterARestart(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	cfg, client := redisConfig(t)
	store := newStore()
	var seen harness.Journal
	start := func() *cap.Bus {
		return harness.StartBus(t, store, closing(t, redis.New(cfg)), harness.WithSubscriptions(harness.Subscribe("order.*", seen.Handle)))
	}
	bus := start()
	seen.WaitFor(t, harness.PublishRange(t, bus, "order.placed", 0, 3))
	harness.Stop(t, bus)
	bus = start()
	wantHealthy(t, bus)
	harness.Stop(t, bus)

	keys, err := client.Keys(t.Context(), cfg.Prefix+"*").Result()
	harness.Must(t, err)
	harness.Must(t, client.Del(t.Context(), keys...).Err())
	wantReason(t, start(), "gocap reconcile, and send them again with gocap replay")
}

func TestRabbitMQGroupThatGetsAnotherQueueHasLostNothing(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	r, store := harness.NewRabbit(t), newStore()
	var seen harness.Journal
	start := func(queues map[string]string) *cap.Bus {
		tr := rabbitmq.New(rabbitmq.Config{URL: r.URL, Exchange: r.Exchange, Queues: queues})
		t.Cleanup(func() { harness.Must(t, tr.Close()) })
		return harness.StartBus(t, store, nil, r.Options, withTransport(tr), harness.WithSubscriptions(harness.Subscribe("order.placed", seen.Handle)))
	}
	harness.Stop(t, start(map[string]string{r.Queue("g"): r.Queue("other")}))
	wantHealthy(t, start(nil))
}

// The transport cannot tell a deleted queue that it may not create from one whose node is down.
func TestRabbitMQMissingAdoptedQueueFailsHealthUntilItReturns(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	cfg := rabbitConfig(t)
	owner := rabbitOpener(t, cfg)(nil)
	declareGroups(t, owner, "g")
	cfg.Queue = rabbitmq.AsIs
	bus, seen := listen(t, rabbitOpener(t, cfg)(nil), "order.placed")
	seen.WaitFor(t, harness.PublishRange(t, bus, "order.placed", 0, 1))
	deleteRabbitQueue(t, cfg)
	wantReason(t, bus, "the queue does not exist")
	declareGroups(t, owner, "g")
	wantHealthy(t, bus)
}

func deleteRabbitQueue(t *testing.T, cfg rabbitmq.Config) {
	t.Helper()
	(&harness.Rabbit{URL: cfg.URL}).WithChannel(t, func(ch *amqp091.Channel) {
		_, err := ch.QueueDelete(cfg.AMQP.Queue.GenerateName("g.v1"), false, false, false)
		harness.Must(t, err)
	})
}

func vanishingRabbit(t *testing.T) (opener, func()) {
	t.Helper()
	cfg := rabbitConfig(t)
	return rabbitOpener(t, cfg), func() { deleteRabbitQueue(t, cfg) }
}

func vanishingKafka(t *testing.T) (opener, func()) {
	t.Helper()
	cfg, admin := kafkaConfig(t)
	return kafkaOpener(t, cfg), func() {
		_, err := admin.DeleteTopic(t.Context(), cfg.Prefix+"order.placed")
		harness.Must(t, err)
	}
}

func vanishingNATS(t *testing.T) (opener, func()) {
	t.Helper()
	cfg, js := natsConfig(t)
	return natsOpener(t, cfg), func() { harness.Must(t, js.DeleteStream(t.Context(), "gocap")) }
}

func vanishingRedis(t *testing.T) (opener, func()) {
	t.Helper()
	cfg, client := redisConfig(t)
	open := func(*network) transport.Transport { return closing(t, redis.New(cfg)) }
	return open, func() { harness.Must(t, client.Del(t.Context(), cfg.Prefix+"order.placed").Err()) }
}

func vanishingPostgres(t *testing.T) (opener, func()) {
	t.Helper()
	dsn := harness.NewPostgres(t)
	return postgresOpener(t, dsn), func() { execAll(t, openPostgres(t, dsn, new(network).dial), "DELETE FROM cap_queue_groups") }
}

func vanishingMariaDB(t *testing.T) (opener, func()) {
	t.Helper()
	dsn := harness.NewMariaDB(t).FormatDSN()
	return mariaDBOpener(t, dsn), func() { execAll(t, openMariaDB(t, dsn, nil), "DELETE FROM cap_queue_groups") }
}

func vanishingSQS(t *testing.T) (opener, func()) {
	t.Helper()
	account := awssim.Config(awssim.StartFor(t, testenv.StartMoto(t).DSN).URL, "", nil)
	open := func(*network) transport.Transport {
		return closing(t, sqs.New(sqs.Config{AWS: account, Account: awssim.Account, RefreshInterval: time.Second}))
	}
	return open, func() {
		client := awssqs.NewFromConfig(account)
		queue, err := client.GetQueueUrl(t.Context(), &awssqs.GetQueueUrlInput{QueueName: new("g-v1.fifo")})
		harness.Must(t, err)
		_, err = client.DeleteQueue(t.Context(), &awssqs.DeleteQueueInput{QueueUrl: queue.QueueUrl})
		harness.Must(t, err)
	}
}

func vanishingRocketMQ(t *testing.T) (opener, func()) {
	t.Helper()
	node := rocketnode.Shared(t)
	cfg := rocketmq.Config{URL: node.URL(rocketnode.Admin), Topic: uniqueName(), Queues: 1, RefreshInterval: time.Second}
	open := func(*network) transport.Transport { return closing(t, rocketmq.New(cfg)) }
	return open, func() {
		node.Do(t, rocketnode.DeleteTopic, remoting.Fields{"topic": cfg.Topic}, "")
		node.CreateTopic(t, cfg.Topic, 1)
	}
}

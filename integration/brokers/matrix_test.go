package brokers

import (
	"errors"
	"os"
	"slices"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	wmamqp "github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	"github.com/ThreeDotsLabs/watermill/message"
	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/integration/internal/awssim"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/kafka"
	"github.com/capbus/gocap/transport/memqueue"
	"github.com/capbus/gocap/transport/nats"
	"github.com/capbus/gocap/transport/rabbitmq"
	"github.com/capbus/gocap/transport/redis"
	"github.com/capbus/gocap/transport/sqlqueue"
	"github.com/capbus/gocap/transport/sqlqueue/mysqlqueue"
	"github.com/capbus/gocap/transport/sqlqueue/pgqueue"
	"github.com/capbus/gocap/transport/sqs"
	"github.com/capbus/gocap/transport/wmadapter"
)

type matrixTransport struct {
	name  string
	place func(t *testing.T, version string) (addr string) // what it makes is gone after the test, or has the version in its name
	open  func(addr, version string) (tr transport.Transport, end func() error, err error)
}

// matrixGroup is the default group.
const matrixGroup = "matrix"

func matrixTransports() []matrixTransport {
	inRabbit := func(t *testing.T, version string) string {
		t.Helper()
		t.Cleanup(func() { deleteFromRabbit(t, version) })
		return testenv.RabbitMQ(t)
	}
	return append([]matrixTransport{{
		name:  "rabbitmq",
		place: inRabbit,
		open: func(addr, _ string) (transport.Transport, func() error, error) {
			tr := rabbitmq.New(rabbitmq.Config{URL: addr, Exchange: "gocap-matrix"})
			return tr, tr.Close, nil
		},
	}, {
		name:  "memqueue",
		place: func(*testing.T, string) string { return "" },
		open: func(string, string) (transport.Transport, func() error, error) {
			return memqueue.New(memqueue.Config{}), nothing, nil
		},
	}, {
		name:  "sqlqueue",
		place: func(t *testing.T, _ string) string { t.Helper(); return harness.NewPostgres(t) },
		open: func(addr, _ string) (transport.Transport, func() error, error) {
			tr := sqlqueue.New(sqlqueue.Config{Driver: pgqueue.Driver(), DSN: addr})
			return tr, tr.Close, nil
		},
	}, {
		name:  "watermill-amqp",
		place: inRabbit,
		open:  openWatermillAMQP,
	}, {
		name:  "sqlqueue-mariadb",
		place: func(t *testing.T, _ string) string { t.Helper(); return harness.NewMariaDB(t).FormatDSN() },
		open: func(addr, _ string) (transport.Transport, func() error, error) {
			tr := sqlqueue.New(sqlqueue.Config{Driver: mysqlqueue.Driver(), DSN: addr})
			return tr, tr.Close, nil
		},
	}, {
		name:  "kafka",
		place: func(t *testing.T, _ string) string { t.Helper(); return testenv.Kafka(t) },
		open: func(addr, _ string) (transport.Transport, func() error, error) {
			tr := kafka.New(kafka.Config{Brokers: addr, SessionTimeout: lease})
			return tr, tr.Close, nil
		},
	}, {
		name:  "nats",
		place: func(t *testing.T, _ string) string { t.Helper(); return startNATS(t, nil).ClientURL() },
		open: func(addr, _ string) (transport.Transport, func() error, error) {
			tr := nats.New(nats.Config{URL: addr, AllowLoss: true})
			return tr, tr.Close, nil
		},
	}, {
		name:  "redis",
		place: func(t *testing.T, _ string) string { t.Helper(); return "redis://" + runRedis(t, "port", "") },
		open: func(addr, _ string) (transport.Transport, func() error, error) {
			tr := redis.New(redis.Config{URL: addr})
			return tr, tr.Close, nil
		},
	}, {
		name: "sqs",
		place: func(t *testing.T, _ string) string {
			t.Helper()
			return awssim.StartFor(t, testenv.StartMoto(t).DSN).URL
		},
		open: func(addr, _ string) (transport.Transport, func() error, error) {
			tr := sqs.New(sqs.Config{AWS: awssim.Config(addr, "", nil), Account: awssim.Account, Lease: lease})
			return tr, tr.Close, nil
		},
	}, rocketMQMatrix()}, pulsarMatrix()...)
}

// openWatermillAMQP has one queue a group, with the names of transport/rabbitmq.
func openWatermillAMQP(addr, version string) (transport.Transport, func() error, error) {
	exchange := "gocap-matrix." + version
	cfg := wmamqp.NewDurableTopicConfig(addr, exchange, "")
	cfg.Exchange.Durable, cfg.Publish.ConfirmDelivery = true, true
	conn, err := wmamqp.NewConnection(cfg.Connection, watermill.NopLogger{})
	if err != nil {
		return nil, nil, err
	}
	pub, err := wmamqp.NewPublisherWithConnection(cfg, watermill.NopLogger{}, conn)
	if err != nil {
		return nil, nil, errors.Join(err, conn.Close())
	}
	tr := wmadapter.New(wmadapter.Config{
		Name: "watermill-amqp", Destination: exchange, Wildcards: true, Publisher: pub, AllowLoss: true,
		Subscriber: func(queue string) (message.Subscriber, error) {
			own := cfg
			own.Queue.GenerateName = func(string) string { return queue }
			return wmamqp.NewSubscriberWithConnection(own, watermill.NopLogger{}, conn)
		},
	})
	return tr, func() error { return errors.Join(tr.Close(), conn.Close()) }, nil
}

func nothing() error { return nil }

func deleteFromRabbit(t *testing.T, version string) {
	t.Helper()
	(&harness.Rabbit{URL: testenv.RabbitMQ(t)}).WithChannel(t, func(ch *amqp091.Channel) {
		for _, suffix := range []string{".", ".replies.", ".broadcast."} {
			_, err := ch.QueueDelete(matrixGroup+suffix+version, false, false, false)
			harness.Must(t, err)
		}
		harness.Must(t, ch.ExchangeDelete("gocap-matrix."+version, false, false))
	})
}

// TestMatrix runs the scenario with each storage and each transport at least once, or
// on every pair with GOCAP_MATRIX=all.
func TestMatrix(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	storages, transports := slices.Concat([]string{"memstore"}, harness.Kinds(), []string{harness.MongoDB}), matrixTransports()
	for i, s := range storages {
		for j, tr := range transports {
			paired := i == min(j, len(harness.Kinds())) // MariaDB has the remaining transports
			if os.Getenv("GOCAP_MATRIX") != "all" && !paired && (s != harness.MongoDB || j > 0) {
				continue
			}
			t.Run(s+"+"+tr.name, func(t *testing.T) {
				t.Parallel()
				if s == harness.MongoDB || tr.name == "kafka" || tr.name == "nats" || tr.name == "redis" || tr.name == "sqs" {
					testenv.Full(t) // other tests cover them
				}
				runMatrix(t, s, tr)
			})
		}
	}
}

// openStorage opens memstore, or a database as harness.OpenAny does.
func openStorage(kind, dsn string) (s storage.Storage, end func() error, err error) {
	if kind == "memstore" {
		return memstore.New(memstore.Config{}), nothing, nil
	}
	store, err := harness.OpenAny(kind, dsn, 6)
	return store, store.Close, err
}

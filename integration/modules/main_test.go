// Package modules follows the steps of docs/modules.md, which move a module of examples/modules into a service of its own.
package modules

import (
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/nats"
)

func TestMain(m *testing.M) { harness.Main(m, nil) }

// broker gives each process a connection of its own.
type broker struct {
	version string // keeps the test's queues apart from others on the server
	connect func() transport.Transport
}

// rabbitMQ has queues, which get only the topics that are bound to them.
func rabbitMQ(t *testing.T) broker {
	t.Helper()
	r := harness.NewRabbit(t)
	t.Cleanup(func() {
		r.WithChannel(t, func(ch *amqp091.Channel) {
			for _, group := range []string{"orders", "billing", "shipping"} {
				_, err := ch.QueueDelete(r.Queue(group), false, false, false)
				harness.Must(t, err)
			}
		})
	})
	return broker{r.Version, func() transport.Transport { return r.Clone(t).Transport }}
}

// jetStream keeps a log, which a new group would read from its beginning.
func jetStream(t *testing.T) broker {
	t.Helper()
	node, err := server.NewServer(&server.Options{Host: "127.0.0.1", Port: server.RANDOM_PORT, JetStream: true, StoreDir: t.TempDir(), NoSigs: true})
	harness.Must(t, err)
	node.Start()
	t.Cleanup(func() {
		node.Shutdown()
		node.WaitForShutdown()
	})
	testwait.Eventually(t, "NATS is ready", func() bool { return node.ReadyForConnections(time.Second) })
	return broker{"v1", func() transport.Transport {
		tr := nats.New(nats.Config{URL: node.ClientURL(), AllowLoss: true})
		t.Cleanup(func() { harness.Must(t, tr.Close()) })
		return tr
	}}
}

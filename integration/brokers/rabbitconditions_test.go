package brokers

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	wmamqp "github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/rabbitmq"
)

func rabbitOpener(t *testing.T, cfg rabbitmq.Config) opener {
	t.Helper()
	return func(n *network) transport.Transport {
		cfg.AMQP.Connection = wmamqp.ConnectionConfig{AmqpConfig: &amqp091.Config{Dial: n.Dial}}
		tr := rabbitmq.New(cfg)
		t.Cleanup(func() { harness.Must(t, tr.Close()) })
		return tr
	}
}

// rabbitConfig returns an empty namespace on the shared broker.
func rabbitConfig(t *testing.T) rabbitmq.Config {
	t.Helper()
	cfg := rabbitmq.Config{URL: testenv.RabbitMQ(t), Exchange: uniqueName()}
	cfg.AMQP.Queue.Durable = true
	cfg.AMQP.Queue.GenerateName = func(group string) string { return cfg.Exchange + "." + group }
	t.Cleanup(func() {
		(&harness.Rabbit{URL: cfg.URL}).WithChannel(t, func(ch *amqp091.Channel) {
			for _, group := range []string{"g.v1", "ordered.v1"} {
				_, err := ch.QueueDelete(cfg.AMQP.Queue.GenerateName(group), false, false, false)
				harness.Must(t, err)
			}
			harness.Must(t, ch.ExchangeDelete(cfg.Exchange, false, false))
		})
	})
	return cfg
}

// startRabbitWith starts a node that has the user guest and further definitions.
func startRabbitWith(t *testing.T, users, permissions, policies string) *testenv.Server {
	t.Helper()
	file := filepath.Join(t.TempDir(), "definitions.json")
	harness.Must(t, os.WriteFile(file, fmt.Appendf(nil, `{
		"vhosts": [{"name": "/"}],
		"users": [%s {"name": "guest", "password": "guest", "tags": ""}],
		"permissions": [%s {"user": "guest", "vhost": "/", "configure": ".*", "write": ".*", "read": ".*"}],
		"policies": [%s]}`, users, permissions, policies), 0o600))
	return testenv.StartRabbitMQ(t, "load_definitions = "+file)
}

func rabbitFixture() fixture {
	return fixture{
		name: "rabbitmq", rotating: rotatingRabbit, vanishing: vanishingRabbit,
		plain: func(t *testing.T) opener { t.Helper(); return rabbitOpener(t, rabbitConfig(t)) },
		restricted: func(t *testing.T) (publisher, consumer transport.Transport) {
			t.Helper()
			const exchange, queues = `^cap\\.default\\.router$`, `^(g|ordered)\\.v1$`
			node := startRabbitWith(t,
				`{"name": "publisher", "password": "guest", "tags": ""}, {"name": "consumer", "password": "guest", "tags": ""},`,
				fmt.Sprintf(`{"user": "publisher", "vhost": "/", "configure": "%[1]s", "write": "%[1]s", "read": "^$"},
					{"user": "consumer", "vhost": "/", "configure": "%[1]s|%[2]s", "write": "%[2]s", "read": "%[1]s|%[2]s"},`, exchange, queues), "")
			as := func(user string) transport.Transport {
				return rabbitOpener(t, rabbitmq.Config{URL: strings.Replace(node.DSN, "guest", user, 1)})(nil)
			}
			return as("publisher"), as("consumer")
		},
		small: func(t *testing.T) opener {
			t.Helper()
			cfg := rabbitConfig(t)
			cfg.AMQP.Queue.Arguments = amqp091.Table{"x-max-length-bytes": 2 << 20, "x-overflow": "reject-publish"}
			return rabbitOpener(t, cfg)
		},
		cluster: func(t *testing.T) (opener, []func()) {
			t.Helper()
			nodes := testenv.StartRabbitMQCluster(t)
			// A queue's first leader is the node on which it is declared.
			return rabbitOpener(t, rabbitmq.Config{URL: nodes[0].DSN, Hosts: []string{nodes[1].Addr, nodes[2].Addr}}),
				[]func(){func() { harness.Must(t, nodes[0].Kill()) }}
		},
		foreign: func(t *testing.T) (transport.Transport, func(rawMessage) bool) {
			t.Helper()
			cfg := rabbitConfig(t)
			other := &harness.Rabbit{URL: cfg.URL, Exchange: cfg.Exchange}
			return rabbitOpener(t, cfg)(nil), func(m rawMessage) bool {
				headers := amqp091.Table{}
				for _, h := range m.headers {
					headers[h[0]] = h[1]
				}
				if len(headers) < len(m.headers) {
					return false // the client cannot repeat a header
				}
				other.WithChannel(t, func(ch *amqp091.Channel) {
					other.Put(t, ch, "order.placed", amqp091.Publishing{Headers: headers, Body: m.body})
				})
				return true
			}
		},
	}
}

package brokers

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/integration/internal/rocketnode"
	"github.com/capbus/gocap/internal/remoting"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/rocketmq"
)

func rocketMQLayout() layout {
	return layout{"rocketmq", func(t *testing.T) func(*network) adapter {
		t.Helper()
		url := rocketnode.Shared(t).URL(rocketnode.Admin)
		topic := uniqueName()
		return func(n *network) adapter {
			return closing(t, rocketmq.New(rocketmq.Config{URL: url, Topic: topic, Queues: 4, RefreshInterval: time.Second, Dial: n.dial}))
		}
	}}
}

func rocketMQMatrix() matrixTransport {
	return matrixTransport{
		name: "rocketmq",
		place: func(t *testing.T, _ string) string {
			t.Helper()
			return rocketnode.Shared(t).URL(rocketnode.Admin) + " " + uniqueName()
		},
		open: func(addr, _ string) (transport.Transport, func() error, error) {
			url, topic, _ := strings.Cut(addr, " ")
			tr := rocketmq.New(rocketmq.Config{URL: url, Topic: topic})
			return tr, tr.Close, nil
		},
	}
}

// rocketMQFixture is never full, because reading frees nothing on RocketMQ. It has no replicas,
// because their port cannot be bound to loopback; integration/rocketmq loses one of two brokers.
func rocketMQFixture() fixture {
	return fixture{
		name: "rocketmq", restricted: restrictedRocketMQ, foreign: foreignRocketMQ, rotating: rotatingRocketMQ, vanishing: vanishingRocketMQ,
		plain: func(t *testing.T) opener {
			t.Helper()
			url := rocketnode.Shared(t).URL(rocketnode.Admin)
			topic := uniqueName()
			return func(n *network) transport.Transport {
				return closing(t, rocketmq.New(rocketmq.Config{URL: url, Topic: topic, Dial: n.dial}))
			}
		},
	}
}

func restrictedRocketMQ(t *testing.T) (publisher, consumer transport.Transport) {
	t.Helper()
	node := rocketnode.Shared(t)
	topic := node.CreateTopic(t, uniqueName(), 4)
	patterns := node.CreateTopic(t, topic+"-patterns", 1)
	open := func(grants ...string) adapter {
		return closing(t, rocketmq.New(rocketmq.Config{URL: node.URL(node.NewUser(t, grants...)), Topic: topic}))
	}
	return open("Topic:" + topic + " Pub"),
		open("Topic:"+topic+" Sub", "Topic:"+patterns+" Pub Sub", "Group:"+topic+"-g_v1 Sub", "Group:"+topic+"-ordered_v1 Sub")
}

func foreignRocketMQ(t *testing.T) (transport.Transport, func(rawMessage) bool) {
	t.Helper()
	node := rocketnode.Shared(t)
	topic := node.CreateTopic(t, uniqueName(), 1)
	conn := rocketnode.Connect(t, node.Brokers[0])
	return closing(t, rocketmq.New(rocketmq.Config{URL: node.URL(rocketnode.Admin), Topic: topic})), func(m rawMessage) bool {
		properties := remoting.AppendProperty(nil, "TAGS", "order.placed")
		for _, h := range m.headers {
			properties = remoting.AppendProperty(properties, h[0], h[1])
		}
		if len(properties) >= 32<<10 {
			return false
		}
		harness.Must(t, conn.Send(t.Context(), remoting.Queue{Topic: topic}, remoting.AppendMessage(nil, properties, m.body)))
		return true
	}
}

func rotatingRocketMQ(t *testing.T) rotation {
	t.Helper()
	node := rocketnode.Shared(t)
	topic := uniqueName()
	user := node.NewUser(t, "Topic:"+topic+"* Create Pub Sub", "Group:"+topic+"* Sub")
	node.SetPassword(t, user, firstPassword)
	return rotation{
		change: func(password string) { node.SetPassword(t, user, password) },
		open: func(n *network, hook func() string) transport.Transport {
			login := func(context.Context) (rocketmq.Credentials, error) {
				return rocketmq.Credentials{AccessKey: user, SecretKey: hook()}, nil
			}
			return closing(t, rocketmq.New(rocketmq.Config{URL: node.NameServer.DSN, Topic: topic, Dial: n.dial, Credentials: login}))
		},
	}
}

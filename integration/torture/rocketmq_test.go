package torture

import (
	"context"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/capbus/gocap/internal/remoting"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/rocketmq"
)

const rocketMQQueues = 8

// rocketMQBroker has the address rocketmq://broker#nameserver. Faults and restarts hit the broker.
func rocketMQBroker() broker {
	return broker{
		name: "rocketmq", own: startRocketMQ, listen: listenRocketMQ, shared: true,
		server: func(tb testing.TB) string { tb.Helper(); return startRocketMQ(tb).DSN },
		open: func(addr, via string) (transport.Transport, func() error, error) {
			_, nameServer, _ := strings.Cut(addr, "#")
			dial := func(ctx context.Context, network, target string) (net.Conn, error) {
				if target != nameServer {
					target = via
				}
				return detour(target).dial(ctx, network, target)
			}
			tr := rocketmq.New(rocketmq.Config{URL: nameServer, Queues: rocketMQQueues, RefreshInterval: time.Second, Dial: dial})
			return tr, tr.Close, nil
		},
	}
}

func startRocketMQ(tb testing.TB, settings ...string) *testenv.Server {
	tb.Helper()
	cluster := testenv.StartRocketMQ(tb, testenv.RocketMQOptions{Settings: settings})
	cluster.Brokers[0].DSN += "#" + cluster.NameServer.Addr
	return cluster.Brokers[0]
}

// listenRocketMQ reads each queue from an offset of its own.
func listenRocketMQ(tb testing.TB, addr, version string) *raw {
	tb.Helper()
	pool := &remoting.Pool{Greet: (*remoting.Conn).Ping}
	tb.Cleanup(pool.Close)
	var offsets [rocketMQQueues]int64
	return pollRaw(tb, func(r *raw) {
		conn, err := pool.Get(tb.Context(), hostOfURL(addr))
		for id := 0; id < rocketMQQueues && err == nil; {
			var pulled remoting.Pulled
			pulled, err = conn.Pull(tb.Context(), remoting.Pull{Queue: remoting.Queue{Topic: "gocap--" + version, ID: id}, Group: "raw", Offset: offsets[id], Limit: 32})
			for _, m := range pulled.Messages {
				r.note(m.Properties.Get(transport.HeaderTopic), m.RawBody, false)
				offsets[id] = m.Offset + 1
			}
			if offsets[id] >= pulled.Max {
				id++
			}
		}
	})
}

package rocketmq

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/integration/internal/rocketnode"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/rocketmq"
)

// silentConn drops all requests from the first that is made while its address is the silent one.
type silentConn struct {
	net.Conn

	silent *atomic.Value
	broken bool
}

func (c *silentConn) Write(p []byte) (int, error) {
	c.broken = c.broken || c.silent.Load() == c.RemoteAddr().String()
	if c.broken {
		return len(p), nil
	}
	return c.Conn.Write(p)
}

func TestSilentServerDoesNotStopTheOthers(t *testing.T) {
	t.Parallel()
	node := rocketnode.Node{RocketMQ: testenv.StartRocketMQ(t, testenv.RocketMQOptions{Brokers: 2})}
	var silent atomic.Value
	cfg := rocketmq.Config{URL: node.NameServer.Addr, Queues: 2, Dial: func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, addr)
		return &silentConn{Conn: conn, silent: &silent}, err
	}}
	var keyed, unkeyed harness.Journal
	bus := start(t, cfg, harness.Subscribe("order.placed", keyed.Handle, subscribe.Ordered()), harness.Subscribe("mail.wanted", unkeyed.Handle))
	want := publishRounds(t, bus, "order.placed", 0, 1)
	keyed.WaitFor(t, want)
	round := 1
	for _, server := range []*testenv.Server{node.Brokers[0], node.NameServer} {
		silent.Store(server.Addr)
		var longest time.Duration
		for end := round + 15; round < end; round++ { // longer than the transport's timeout
			began := time.Now()
			want = append(want, publishRounds(t, bus, "order.placed", round, round+1)...)
			harness.PublishRange(t, bus, "skipped", round, round+1)
			unkeyed.WaitFor(t, harness.PublishRange(t, bus, "mail.wanted", round, round+1))
			longest = max(longest, time.Since(began))
			time.Sleep(time.Second)
		}
		t.Logf("a message without a key took up to %v", longest)
		if server != node.NameServer {
			harness.WantNote(t, bus, "does not receive yet")
		}
		silent.Store("")
		wantRounds(t, &keyed, want)
		wantNoAttention(t, bus)
	}
}

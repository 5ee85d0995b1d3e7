package brokers

import (
	"bytes"
	"net"
	"sync/atomic"
	"testing"

	natsgo "github.com/nats-io/nats.go"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/nats"
)

// updateGate calls before ahead of the first write of a consumer, and after ahead of the request that follows it.
type updateGate struct {
	net.Conn

	before, after func()
	requests      atomic.Int32 // from that write on
}

func (g *updateGate) Dial(kind, addr string) (_ net.Conn, err error) {
	g.Conn, err = new(network).Dial(kind, addr)
	return g, err
}

func (g *updateGate) Write(p []byte) (int, error) {
	follows := g.requests.Load() > 0 && bytes.Contains(p, []byte("$JS.API."))
	if follows || bytes.Contains(p, []byte("CONSUMER.CREATE.gocap.")) {
		switch g.requests.Add(1) {
		case 1:
			g.before()
		case 2:
			g.after()
		}
	}
	return g.Conn.Write(p)
}

// Consumers have no conditional update, so a slow instance removes the filter that another one has just added.
func TestNATSAddedTopicOutlastsALateUpdateOfTheConsumer(t *testing.T) {
	t.Parallel()
	cfg, js := natsConfig(t)
	g := newNATSGroup(t, cfg, false)
	declare(t, g.sender, "g", "a")
	waiting := make(chan struct{}, 2)
	proceed := make(chan struct{})
	wait := func() {
		waiting <- struct{}{}
		select {
		case <-proceed:
		case <-t.Context().Done():
		}
	}
	cfg.Options = []natsgo.Option{natsgo.SetCustomDialer(&updateGate{before: wait, after: wait})}
	slow := closing(t, nats.New(cfg))
	declared := make(chan error, 1)
	go func() { declared <- slow.Declare(t.Context(), transport.Source{Group: "g.v1", Topics: []string{"b"}}) }()

	testwait.Receive(t, "the slow instance writes its filters", waiting)
	declare(t, g.sender, "g", "c")
	proceed <- struct{}{}
	testwait.Receive(t, "the server has its filters", waiting)
	send(t, g.sender, "c", "meanwhile")
	g.movePast(js)
	proceed <- struct{}{}
	harness.Must(t, testwait.Receive(t, "the topic is declared", declared))

	g.start("a", "b", "c")
	g.want("meanwhile")
}

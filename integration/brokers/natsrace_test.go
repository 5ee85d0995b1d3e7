package brokers

import (
	"bytes"
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"

	natsgo "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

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

// slowDeclare is an instance that stops before its first write of the consumer, and again before its next request.
type slowDeclare struct {
	t        *testing.T
	waiting  chan struct{}
	proceed  chan struct{}
	declared chan error
	cancel   context.CancelFunc
}

// declareSlowly returns when the instance is about to write its filters.
func (g *natsGroup) declareSlowly(topic string) *slowDeclare {
	t := g.t
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	s := &slowDeclare{t: t, waiting: make(chan struct{}, 2), proceed: make(chan struct{}), declared: make(chan error, 1), cancel: cancel}
	wait := func() {
		s.waiting <- struct{}{}
		select {
		case <-s.proceed:
		case <-ctx.Done():
		}
	}
	cfg := g.cfg
	cfg.Options = []natsgo.Option{natsgo.SetCustomDialer(&updateGate{before: wait, after: wait})}
	slow := closing(t, nats.New(cfg))
	go func() { s.declared <- slow.Declare(ctx, transport.Source{Group: "g.v1", Topics: []string{topic}}) }()
	testwait.Receive(t, "the slow instance writes its filters", s.waiting)
	return s
}

func (s *slowDeclare) write() {
	s.t.Helper()
	s.proceed <- struct{}{}
	testwait.Receive(s.t, "the server has its filters", s.waiting)
}

func (s *slowDeclare) finish() {
	s.t.Helper()
	s.proceed <- struct{}{}
	harness.Must(s.t, testwait.Receive(s.t, "the topic is declared", s.declared))
}

func (s *slowDeclare) abort() {
	s.t.Helper()
	s.cancel()
	_ = testwait.Receive(s.t, "the instance has stopped", s.declared) // it was cancelled
}

// removeFilterLate lets a slow instance that adds the topic b remove the filter of c, which another one has just added.
// Consumers have no conditional update. It then sends a message of c.
func (g *natsGroup) removeFilterLate() *slowDeclare {
	t := g.t
	t.Helper()
	declare(t, g.sender, "g", "a")
	slow := g.declareSlowly("b")
	declare(t, g.sender, "g", "c")
	slow.write()
	send(t, g.sender, "c", "meanwhile")
	return slow
}

func TestNATSAddedTopicOutlastsALateUpdateOfTheConsumer(t *testing.T) {
	t.Parallel()
	cfg, js := natsConfig(t)
	g := newNATSGroup(t, cfg, false)
	slow := g.removeFilterLate()
	g.movePast(js)
	slow.finish()

	g.start("a", "b", "c")
	g.want("meanwhile")
}

// A pull that finds nothing moves the consumer to the end of the stream, and the server does not report that.
func TestNATSAddedTopicGetsAMessageThatAnIdleConsumerHasPassed(t *testing.T) {
	t.Parallel()
	cfg, js := natsConfig(t)
	g := newNATSGroup(t, cfg, false)
	declare(t, g.sender, "g", "a")
	g.movePast(js) // before its first delivery, a consumer reports its true position
	slow := g.declareSlowly("b")
	send(t, g.sender, "b", "meanwhile")
	consumer, err := js.Consumer(t.Context(), "gocap", natsConsumerInfo(t, js).Name)
	harness.Must(t, err)
	if _, err := consumer.Next(jetstream.FetchMaxWait(refresh)); !errors.Is(err, natsgo.ErrTimeout) {
		t.Fatalf("the pull returned %v", err)
	}
	slow.write()
	slow.finish()

	send(t, g.sender, "b", "later")
	g.start("a", "b")
	g.seen.WaitFor(t, []string{"later"})
	g.seen.Exactly(t, []string{"meanwhile", "later"})
}

// The slow instance does not look again, or only after another one has recorded what the group has handled.
func TestNATSAddedTopicOutlastsALateUpdateThatOthersFind(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"the slow instance stops", "another topic is added"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cfg, js := natsConfig(t)
			g := newNATSGroup(t, cfg, false)
			slow := g.removeFilterLate()
			send(t, g.sender, "d", "stored")
			g.movePast(js)
			if name == "the slow instance stops" {
				slow.abort()
				declare(t, g.sender, "g", "c")
			} else {
				declare(t, g.sender, "g", "d")
				slow.finish()
			}

			send(t, g.sender, "c", "later")
			g.start("a", "b", "c", "d")
			g.seen.WaitFor(t, []string{"later"})
			g.seen.Exactly(t, []string{"meanwhile", "stored", "later"})
		})
	}
}

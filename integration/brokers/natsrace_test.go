package brokers

import (
	"bytes"
	"context"
	"errors"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	natsgo "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/nats"
)

// The requests that change a group's consumer.
const (
	consumerWrite    = "CONSUMER.CREATE.gocap." // also an update
	consumerDeletion = "CONSUMER.DELETE.gocap."
)

// updateGate calls before ahead of the first request of a kind, and after ahead of the request that follows it.
type updateGate struct {
	net.Conn

	request       string
	before, after func()
	requests      atomic.Int32 // from that one on
}

func (g *updateGate) Dial(kind, addr string) (_ net.Conn, err error) {
	g.Conn, err = new(network).Dial(kind, addr)
	return g, err
}

func (g *updateGate) Write(p []byte) (int, error) {
	follows := g.requests.Load() > 0 && bytes.Contains(p, []byte("$JS.API."))
	if follows || bytes.Contains(p, []byte(g.request)) {
		switch g.requests.Add(1) {
		case 1:
			g.before()
		case 2:
			g.after()
		}
	}
	return g.Conn.Write(p)
}

// slowDeclare is an instance that stops before a change of the consumer, and again before its next request.
type slowDeclare struct {
	t        *testing.T
	waiting  chan struct{}
	proceed  chan struct{}
	declared chan error
	cancel   context.CancelFunc
}

// declareSlowly returns when the instance is about to make a request.
func (g *natsGroup) declareSlowly(cfg nats.Config, request, topic string) *slowDeclare {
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
	cfg.Options = []natsgo.Option{natsgo.SetCustomDialer(&updateGate{request: request, before: wait, after: wait})}
	slow := closing(t, nats.New(cfg))
	go func() { s.declared <- slow.Declare(ctx, transport.Source{Group: "g.v1", Topics: []string{topic}}) }()
	testwait.Receive(t, "the slow instance changes the consumer", s.waiting)
	return s
}

func (s *slowDeclare) write() {
	s.t.Helper()
	s.proceed <- struct{}{}
	testwait.Receive(s.t, "the server has answered", s.waiting)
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

// Two slow instances set their AckWait. One has read the consumer before the topic was added, and one after that.
// If both updates succeeded, the consumer would go past the message, and nothing would show it.
func TestNATSAddedTopicOutlastsLateUpdatesOfTheConsumer(t *testing.T) {
	t.Parallel()
	cfg, js := natsConfig(t)
	g := newNATSGroup(t, cfg, false)
	declare(t, g.sender, "g", "a")
	cfg.AckWait = time.Hour
	outdated := g.declareSlowly(cfg, consumerWrite, "a")
	declare(t, g.sender, "g", "c")
	current := g.declareSlowly(cfg, consumerWrite, "a")
	outdated.write()
	outdated.abort()
	if filters := natsConsumerInfo(t, js).Config.FilterSubjects; !slices.Contains(filters, "gocap.c") {
		t.Errorf("a late update has left the filters %q", filters)
	}
	send(t, g.sender, "c", "meanwhile")
	current.write()
	current.finish()

	g.start("a", "c")
	g.want("meanwhile")
}

// A pull that finds nothing moves the consumer to the end of the stream, and the server does not report that.
func TestNATSAddedTopicGetsAMessageThatAnIdleConsumerHasPassed(t *testing.T) {
	t.Parallel()
	cfg, js := natsConfig(t)
	g := newNATSGroup(t, cfg, false)
	declare(t, g.sender, "g", "a")
	g.movePast(js) // before its first delivery, a consumer reports its true position
	slow := g.declareSlowly(cfg, consumerDeletion, "b")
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

// The slow instance adds the topic b, and creates a consumer without the topic c, which another one has added meanwhile.
func TestNATSAddedTopicOutlastsALateCreationOfTheConsumer(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"the slow instance goes on", "the slow instance stops", "another topic is added"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cfg, js := natsConfig(t)
			g := newNATSGroup(t, cfg, false)
			declare(t, g.sender, "g", "a")
			slow := g.declareSlowly(cfg, consumerWrite, "b")
			declare(t, g.sender, "g", "c")
			harness.Must(t, js.DeleteConsumer(t.Context(), "gocap", natsConsumerInfo(t, js).Name)) // as an ordered receiver does
			slow.write()
			send(t, g.sender, "c", "meanwhile")
			send(t, g.sender, "d", "stored")
			g.movePast(js)
			switch name {
			case "the slow instance goes on":
				slow.finish()
			case "the slow instance stops":
				slow.abort()
				declare(t, g.sender, "g", "c")
			default:
				declare(t, g.sender, "g", "d")
				slow.finish()
			}

			send(t, g.sender, "c", "later")
			g.start("a", "b", "c", "d")
			g.seen.WaitFor(t, []string{"later"})
			g.seen.Exactly(t, []string{"meanwhile", "stored", "passes it", "later"}) // an outdated consumer's position does not count
		})
	}
}

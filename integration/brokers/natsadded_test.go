package brokers

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	natsgo "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/nats"
)

// natsGroup runs receivers of one group without an inbox, which would hide repeats.
type natsGroup struct {
	t       *testing.T
	cfg     nats.Config
	sender  *nats.Transport
	ordered bool
	seen    harness.Journal
}

func newNATSGroup(t *testing.T, cfg nats.Config, ordered bool) *natsGroup {
	t.Helper()
	sender := nats.New(cfg)
	closing(t, sender)
	return &natsGroup{t: t, cfg: cfg, sender: sender, ordered: ordered}
}

// start declares the topics and receives until stop is called.
func (g *natsGroup) start(topics ...string) (stop func()) {
	tr := closing(g.t, nats.New(g.cfg))
	src := transport.Source{Group: "g.v1", Topics: topics, Ordered: g.ordered, Window: 5}
	testwait.Eventually(g.t, "the group is declared", func() bool { return tr.Declare(g.t.Context(), src) == nil })
	ctx, cancel := context.WithCancel(g.t.Context())
	var receiver sync.WaitGroup
	receiver.Go(func() {
		for ctx.Err() == nil {
			_ = tr.Receive(ctx, src, g.record) // it ends when another instance replaces the consumer
		}
	})
	stop = func() { cancel(); receiver.Wait() }
	g.t.Cleanup(stop)
	return stop
}

func (g *natsGroup) record(_ context.Context, batch []transport.Delivery) {
	for _, d := range batch {
		text, _ := strconv.Unquote(string(d.Message().Body))
		g.seen.Add(text)
		_ = d.Ack()
	}
}

// want waits until the group has acknowledged all its messages, and compares those that it has had.
func (g *natsGroup) want(texts ...string) {
	g.t.Helper()
	g.seen.WaitFor(g.t, texts)
	testwait.Eventually(g.t, "the group has no backlog", func() bool {
		n, err := g.sender.Backlog(g.t.Context(), transport.Source{Group: "g.v1"})
		return err == nil && n == 0
	})
	g.seen.Exactly(g.t, texts)
	if got := g.seen.Entries(); g.ordered && !slices.Equal(got, texts) {
		g.t.Errorf("got %q, want %q", got, texts)
	}
}

// sendAlternately sends 20 messages to each of two topics.
func (g *natsGroup) sendAlternately(added, known string) (ofAdded, ofKnown []string) {
	for i := range 20 {
		ofAdded = append(ofAdded, fmt.Sprint(added, i))
		ofKnown = append(ofKnown, fmt.Sprint(known, i))
		send(g.t, g.sender, added, ofAdded[i])
		send(g.t, g.sender, known, ofKnown[i])
	}
	return ofAdded, ofKnown
}

// movePast moves the consumer past the stored messages that it has no filter for, with a message of the topic a.
func (g *natsGroup) movePast(js jetstream.JetStream) {
	t := g.t
	t.Helper()
	send(t, g.sender, "a", "passes it")
	consumer, err := js.Consumer(t.Context(), "gocap", natsConsumerInfo(t, js).Name)
	harness.Must(t, err)
	passing, err := consumer.Next(jetstream.FetchMaxWait(testwait.Timeout))
	harness.Must(t, err)
	if passing.Subject() != "gocap.a" {
		t.Fatalf("the consumer has delivered a message of %s", passing.Subject())
	}
	harness.Must(t, passing.DoubleAck(t.Context()))
}

func TestNATSAddedTopicGetsItsStoredMessages(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		pattern          string // matches order.placed
		ordered, rolling bool
	}{
		"after a stop":                   {"order.placed", false, false},
		"after a stop, ordered":          {"order.placed", true, false},
		"beside an old instance":         {"order.placed", false, true},
		"beside an old ordered instance": {"order.placed", true, true},
		"with the same filters":          {"order.#.placed", true, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cfg, _ := natsConfig(t)
			cfg.RefreshInterval = time.Hour // an old instance must notice the change by itself
			g := newNATSGroup(t, cfg, c.ordered)
			stop := g.start(c.pattern)
			paid, placed := g.sendAlternately("order.paid", "order.placed")
			g.want(placed...)
			if !c.rolling {
				stop()
			}
			g.start(c.pattern, "order.paid")
			send(t, g.sender, "order.placed", "later")
			g.want(slices.Concat(placed, paid, []string{"later"})...)
		})
	}
}

func TestNATSGroupGetsEachMessageOnceAcrossChangesOfItsTopics(t *testing.T) {
	t.Parallel()
	cfg, _ := natsConfig(t)
	g := newNATSGroup(t, cfg, true)
	stop := g.start("a")
	send(t, g.sender, "c", "c1")
	b, a := g.sendAlternately("b", "a")
	g.want(a...)
	stop()

	// The second topic is added before the group has read the first.
	declare(t, g.sender, "g", "b")
	stop = g.start("a", "b", "c")
	want := slices.Concat(a, []string{"c1"}, b)
	g.want(want...)
	stop()

	harness.Must(t, g.sender.Unbind(t.Context(), "g.v1", "b"))
	stop = g.start("a", "c")
	send(t, g.sender, "b", "while removed")
	send(t, g.sender, "a", "a20")
	want = append(want, "a20")
	g.want(want...)
	stop()

	g.start("#")
	g.want(append(want, "while removed")...)
}

// The message is sent after the new instance has found none, and before it has saved its topic.
func TestNATSAddedTopicGetsAMessageThatIsSentMeanwhile(t *testing.T) {
	t.Parallel()
	cfg, js := natsConfig(t)
	g := newNATSGroup(t, cfg, false)
	declare(t, g.sender, "g", "a")
	var once sync.Once
	writing := make(chan struct{})
	proceed := make(chan struct{})
	cfg.Options = []natsgo.Option{natsgo.SetCustomDialer(bucketGate(func() {
		once.Do(func() {
			close(writing)
			select {
			case <-proceed:
			case <-t.Context().Done():
			}
		})
	}))}
	late, declared := closing(t, nats.New(cfg)), make(chan error, 1)
	go func() { declared <- late.Declare(t.Context(), transport.Source{Group: "g.v1", Topics: []string{"b"}}) }()
	testwait.Receive(t, "the instance writes its topic", writing)
	send(t, g.sender, "b", "meanwhile")
	g.movePast(js)
	close(proceed)
	harness.Must(t, testwait.Receive(t, "the topic is declared", declared))
	g.start("a", "b")
	g.want("meanwhile", "passes it") // the new pass starts at the position that the instance has read
}

// The Unbind of 0.13.0 did not record how far the topic had been handled.
func TestNATSTopicOfAnOldUnbindIsNotHandledAgain(t *testing.T) {
	t.Parallel()
	cfg, js := natsConfig(t)
	cfg.Stream = "shop"
	g := newNATSGroup(t, cfg, true)
	stop := g.start("a", "b")
	send(t, g.sender, "b", "handled")
	g.want("handled")
	stop()
	harness.Must(t, g.sender.Unbind(t.Context(), "g.v1", "b"))
	saved := savedGroupState(t, js)
	var state map[string]json.RawMessage
	harness.Must(t, json.Unmarshal(saved.Data, &state))
	delete(state, "pass")
	data, err := json.Marshal(state)
	harness.Must(t, err)
	_, err = js.Publish(t.Context(), saved.Subject, data)
	harness.Must(t, err)

	declare(t, g.sender, "g", "a")
	send(t, g.sender, "b", "after the upgrade")
	g.start("a", "b")
	g.want("handled", "after the upgrade")
}

func TestNATSNewStreamIsNotSkippedAfterAnAddedTopic(t *testing.T) {
	t.Parallel()
	cfg, js := natsConfig(t)
	g := newNATSGroup(t, cfg, true)
	stop := g.start("a")
	b, a := g.sendAlternately("b", "a")
	g.want(a...)
	stop()
	g.start("a", "b")
	want := slices.Concat(a, b)
	g.want(want...)
	harness.Must(t, js.DeleteStream(t.Context(), "gocap"))
	send(t, g.sender, "a", "first of the new stream")
	g.want(append(want, "first of the new stream")...)
}

func TestNATSAddedTopicKeepsThePositionOnAStreamOfOthers(t *testing.T) {
	t.Parallel()
	cfg, js := natsConfig(t)
	_, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "gocap", Subjects: []string{"gocap.>"}})
	harness.Must(t, err)
	g := newNATSGroup(t, cfg, true)
	stop := g.start("a")
	_, a := g.sendAlternately("b", "a")
	g.want(a...)
	stop()
	g.start("a", "b")
	send(t, g.sender, "b", "later")
	g.want(append(a, "later")...)
}

func TestNATSAddedTopicOnARestrictedServer(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	const mayNotGet = `authorization { users: [{user: app, password: p, permissions: {publish: {deny: "$JS.API.STREAM.MSG.GET.gocap"}}}] }
		no_auth_user: app`
	for name, open := range map[string]func(*testing.T) string{
		"without a permission": func(t *testing.T) string { t.Helper(); return configureNATS(t, mayNotGet).ClientURL() },
		"full": func(t *testing.T) string {
			t.Helper()
			return configureNATS(t, "jetstream { max_file_store: 100000 }").ClientURL()
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			g := newNATSGroup(t, nats.Config{URL: open(t), AllowLoss: true, RefreshInterval: refresh, AckWait: 2 * time.Second}, true)
			stop := g.start("a")
			b, a := g.sendAlternately("b", "a")
			g.want(a...)
			stop()
			if name == "full" {
				fillNATS(t, natsClient(t, g.cfg.URL))
			}
			stop = g.start("a", "b")
			g.want(slices.Concat(a, b)...)
			stop()
			g.start("a", "b")
			g.want(slices.Concat(a, b)...)
		})
	}
}

// A full server saves neither instance's pass, so each begins its own while the consumer is missing.
func TestNATSInstancesAddDifferentTopicsOnAFullServer(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	url := configureNATS(t, "jetstream { max_file_store: 100000 }").ClientURL()
	g := newNATSGroup(t, nats.Config{URL: url, AllowLoss: true, RefreshInterval: refresh}, false)
	stop := g.start("a")
	for _, topic := range []string{"c", "b", "a"} {
		send(t, g.sender, topic, topic)
	}
	g.want("a")
	stop()
	js := natsClient(t, url)
	fillNATS(t, js)

	first := closing(t, nats.New(g.cfg))
	declared := make(chan error, 1)
	go func() {
		declared <- first.Declare(t.Context(), transport.Source{Group: "g.v1", Topics: []string{"a", "b"}})
	}()
	testwait.Eventually(t, "the consumer is deleted", func() bool { return natsStream(t, js).State.Consumers == 0 || len(declared) > 0 })
	g.start("a", "c")
	harness.Must(t, <-declared)
	g.start("a", "b")
	g.seen.WaitFor(t, []string{"a", "b", "c"})
}

func fillNATS(t *testing.T, js jetstream.JetStream) {
	t.Helper()
	for {
		_, err := js.Publish(t.Context(), "gocap.filler", nil)
		if _, refused := errors.AsType[*jetstream.APIError](err); refused {
			return
		}
		harness.Must(t, err)
	}
}

func TestNATSAddedTopicInACluster(t *testing.T) {
	t.Parallel()
	g := newNATSGroup(t, nats.Config{URL: startNATSCluster(t).url(), RefreshInterval: refresh}, true)
	g.start("a")
	b, a := g.sendAlternately("b", "a")
	g.want(a...)
	g.start("a", "b")
	g.want(slices.Concat(a, b)...)
}

// versionDialer makes a server announce another version.
type versionDialer string

func (v versionDialer) Dial(kind, addr string) (net.Conn, error) {
	conn, err := new(network).Dial(kind, addr)
	if err != nil {
		return nil, err
	}
	return &versionConn{Conn: conn, version: string(v), lines: bufio.NewReader(conn)}, nil
}

type versionConn struct {
	net.Conn

	version string
	lines   *bufio.Reader
	unread  string
}

func (c *versionConn) Read(p []byte) (n int, err error) {
	if c.unread == "" {
		c.unread, err = c.lines.ReadString('\n')
		if strings.HasPrefix(c.unread, "INFO ") {
			c.unread = strings.Replace(c.unread, server.VERSION, c.version, 1)
		}
	}
	n = copy(p, c.unread)
	c.unread = c.unread[n:]
	return n, err
}

// On these servers, an acknowledgement of the old instance would move the new consumer.
func TestNATSAddedTopicWaitsForAStopOnAServerThatSkips(t *testing.T) {
	t.Parallel()
	cfg, _ := natsConfig(t)
	cfg.Options = []natsgo.Option{natsgo.SetCustomDialer(versionDialer("2.10.22"))}
	g := newNATSGroup(t, cfg, true)
	declare(t, g.sender, "g", "a")
	b, a := g.sendAlternately("b", "a")
	holding := make(chan struct{})
	ctx, cancel := context.WithCancel(t.Context())
	var old sync.WaitGroup
	old.Go(func() {
		hold := sync.OnceFunc(func() { close(holding) })
		_ = g.sender.Receive(ctx, transport.Source{Group: "g.v1", Topics: []string{"a"}, Window: 2}, func(context.Context, []transport.Delivery) { hold() })
	})
	testwait.Receive(t, "the old instance has a message", holding)
	err := closing(t, nats.New(cfg)).Declare(t.Context(), transport.Source{Group: "g.v1", Topics: []string{"a", "b"}})
	if err == nil || errors.Is(err, transport.ErrUnavailable) || !strings.Contains(err.Error(), "2.10.26") {
		t.Errorf("Declare returned %v", err)
	}
	cancel()
	old.Wait()

	stop := g.start("a")
	g.want(a...)
	stop()
	g.start("a", "b")
	g.want(slices.Concat(a, b)...)
}

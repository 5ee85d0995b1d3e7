package brokers

import (
	"context"
	"strings"
	"testing"
	"time"

	natsgo "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/nats"
)

// setFilters edits the consumer of the only group, as an operator can.
func setFilters(t *testing.T, js jetstream.JetStream, filters ...string) {
	t.Helper()
	cfg := natsConsumerInfo(t, js).Config
	cfg.FilterSubjects = filters
	_, err := js.UpdateConsumer(t.Context(), "gocap", cfg)
	harness.Must(t, err)
}

// The stream can keep handled messages for longer than an inbox knows them.
func TestNATSRemovedFilterRepeatsNoHandledMessage(t *testing.T) {
	t.Parallel()
	cfg, js := natsConfig(t)
	g := newNATSGroup(t, cfg, true)
	stop := g.start("a", "b")
	send(t, g.sender, "b", "b1", "b2", "b3")
	g.want("b1", "b2", "b3")
	stop()
	declare(t, g.sender, "g", "a") // saves the position

	setFilters(t, js, "gocap.a")
	send(t, g.sender, "b", "meanwhile")
	g.movePast(js)
	g.start("a", "b")
	g.want("b1", "b2", "b3", "meanwhile")
}

// The old instance has skipped the added topic's first message, and its filter also lets the second through.
func TestNATSAddedTopicKeepsItsOrderBesideAnOldInstance(t *testing.T) {
	t.Parallel()
	cfg, _ := natsConfig(t)
	cfg.RefreshInterval = time.Hour
	g := newNATSGroup(t, cfg, true)
	g.start("order.#.placed")
	send(t, g.sender, "order.paid", "first")
	send(t, g.sender, "order.placed", "placed")
	g.want("placed")
	slow := g.declareSlowly(cfg, consumerDeletion, "order.paid")
	defer slow.abort()
	send(t, g.sender, "order.paid", "second")
	g.want("placed", "first", "second")
}

func TestNATSReceiverContinuesWhenAnotherInstanceAddsATopic(t *testing.T) {
	t.Parallel()
	for name, ordered := range map[string]bool{"ordered": true, "unordered": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cfg, _ := natsConfig(t)
			g := newNATSGroup(t, cfg, ordered)
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			received := make(chan error, 1)
			go func() {
				received <- g.sender.Receive(ctx, transport.Source{Group: "g.v1", Topics: []string{"a"}, Ordered: ordered, Window: 5}, g.record)
			}()
			send(t, g.sender, "a", "before")
			g.want("before")
			declare(t, closing(t, nats.New(cfg)), "g", "b")
			send(t, g.sender, "b", "after")
			g.want("before", "after")
			cancel()
			harness.Must(t, testwait.Receive(t, "the receiver stops", received))
		})
	}
}

// The consumer reports the position of its last delivery, although it has gone past all later messages.
func TestNATSTopicOfAQuietGroupRepeatsNothingOnAStreamOfOthers(t *testing.T) {
	t.Parallel()
	cfg, js := natsConfig(t)
	_, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "gocap", Subjects: []string{"gocap.>"}})
	harness.Must(t, err)
	g := newNATSGroup(t, cfg, true)
	stop := g.start("a")
	send(t, g.sender, "a", "last")
	g.want("last")
	send(t, g.sender, "b", "handled elsewhere")
	stop()
	send(t, g.sender, "b", "during the stop")
	g.start("a", "b")
	g.want("last", "during the stop")
}

// On this server, an acknowledgement of the running instance would move the new consumer past the stored message.
func TestNATSRemovedFilterWaitsForAStopOnAServerThatSkips(t *testing.T) {
	t.Parallel()
	cfg, js := natsConfig(t)
	cfg.Options = []natsgo.Option{natsgo.SetCustomDialer(versionDialer("2.10.22"))}
	g := newNATSGroup(t, cfg, false)
	declare(t, g.sender, "g", "a", "b")
	setFilters(t, js, "gocap.a")
	send(t, g.sender, "b", "meanwhile")
	send(t, g.sender, "a", "held")
	consumer, err := js.Consumer(t.Context(), "gocap", natsConsumerInfo(t, js).Name)
	harness.Must(t, err)
	held, err := consumer.Next(jetstream.FetchMaxWait(testwait.Timeout))
	harness.Must(t, err)
	err = g.sender.Declare(t.Context(), transport.Source{Group: "g.v1", Topics: []string{"a", "b"}})
	if err == nil || !strings.Contains(err.Error(), "2.10.26") {
		t.Errorf("Declare returned %v", err)
	}
	harness.Must(t, held.DoubleAck(t.Context()))
	g.start("a", "b")
	g.want("meanwhile")
}

// The instance that adds the topic stops before it has a new consumer, and the server is full before the next one.
func TestNATSAddedTopicBeginsOnePassOnAFullServer(t *testing.T) {
	t.Parallel()
	url := configureNATS(t, "jetstream { max_file_store: 100000 }").ClientURL()
	g := newNATSGroup(t, nats.Config{URL: url, AllowLoss: true, RefreshInterval: refresh, AckWait: 2 * time.Second}, true)
	declare(t, g.sender, "g", "a")
	slow := g.declareSlowly(g.cfg, consumerDeletion, "b")
	slow.write()
	slow.abort()
	send(t, g.sender, "b", "stored")
	fillNATS(t, natsClient(t, url))
	for range 2 {
		stop := g.start("a", "b")
		g.want("stored")
		stop()
	}
}

package brokers

import (
	"errors"
	"testing"
	"time"

	natsgo "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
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

// The consumer has passed the added topic's first message, and gives the second to an old instance.
func TestNATSAddedTopicKeepsItsOrderBesideAnOldInstance(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"before the next pass is saved", "before the consumer is replaced"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cfg, js := natsConfig(t)
			cfg.RefreshInterval = time.Hour
			g := newNATSGroup(t, cfg, true)
			declare(t, g.sender, "g", "a")
			g.start("a")
			testwait.Eventually(t, "the old instance pulls", func() bool { return natsConsumerInfo(t, js).NumWaiting > 0 })
			slow := g.declareSlowly("b")
			send(t, g.sender, "b", "first")
			consumer, err := js.Consumer(t.Context(), "gocap", natsConsumerInfo(t, js).Name)
			harness.Must(t, err)
			if _, err := consumer.Next(jetstream.FetchMaxWait(refresh)); !errors.Is(err, natsgo.ErrTimeout) {
				t.Fatalf("the pull returned %v", err)
			}
			if name == "before the consumer is replaced" {
				g.sender.Audit(t.Context()) // makes a checkpoint of each declared group
			}
			slow.write()
			send(t, g.sender, "b", "second")
			g.seen.WaitFor(t, []string{"second"})
			slow.finish()
			g.want("first", "second")
		})
	}
}

// The instance that adds the topic stops before its second look, and the server is full before the next one.
func TestNATSAddedTopicBeginsOnePassOnAFullServer(t *testing.T) {
	t.Parallel()
	url := configureNATS(t, "jetstream { max_file_store: 100000 }").ClientURL()
	g := newNATSGroup(t, nats.Config{URL: url, AllowLoss: true, RefreshInterval: refresh, AckWait: 2 * time.Second}, true)
	declare(t, g.sender, "g", "a")
	slow := g.declareSlowly("b")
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

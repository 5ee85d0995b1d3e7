package brokers

import (
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/capbus/gocap/integration/internal/harness"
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

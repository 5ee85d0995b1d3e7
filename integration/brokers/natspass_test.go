package brokers

import (
	"testing"

	natsgo "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/transport/nats"
)

// dialing returns another instance of the group, which connects through a dialer.
func (g *natsGroup) dialing(dialer natsgo.CustomDialer) adapter {
	cfg := g.cfg
	cfg.Options = []natsgo.Option{natsgo.SetCustomDialer(dialer)}
	return closing(g.t, nats.New(cfg))
}

// The server counts a consumer's pending messages some time after it has stored them.
func TestNATSOverlappingTopicSkipsNoUnreadMessageOnAStreamOfOthers(t *testing.T) {
	t.Parallel()
	for known, added := range map[string]string{"order.placed": "order.#", "*.placed": "order.*", "#.placed": "order.placed"} {
		t.Run(added, func(t *testing.T) {
			t.Parallel()
			cfg, js := natsConfig(t)
			_, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "gocap", Subjects: []string{"gocap.>"}})
			harness.Must(t, err)
			g := newNATSGroup(t, cfg, true)
			declare(t, g.sender, "g", known)
			send(t, g.sender, "order.paid", "handled elsewhere")
			send(t, g.sender, "order.placed", "unread")
			// Without the field, the client reads 0.
			declare(t, g.dialing(rewriter{`"num_pending"`, `"not_counted"`}), "g", known)

			declare(t, g.sender, "g", known, added)
			declare(t, g.sender, "g", "other") // the next pass keeps the distinction
			stop := g.start(known, added)
			send(t, g.sender, "order.placed", "later")
			g.seen.WaitFor(t, []string{"later"})
			g.want("unread", "later")
			stop()

			declare(t, g.sender, "g", "another")
			g.start(known, added)
			send(t, g.sender, "order.placed", "last")
			g.want("unread", "later", "last")
		})
	}
}

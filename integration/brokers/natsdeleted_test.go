package brokers

import (
	"testing"
	"time"

	"github.com/capbus/gocap/integration/internal/harness"
)

// The server removes the files of a deleted consumer after it has freed the name, and would take those of a
// successor with them. The receivers here start again without a pause.
func TestNATSConsumerIsNotCreatedDuringItsDeletion(t *testing.T) {
	t.Parallel()
	for _, deleter := range []string{"an operator", "an instance with an added topic"} {
		t.Run(deleter, func(t *testing.T) {
			t.Parallel()
			cfg, js := natsConfig(t)
			g := newNATSGroup(t, cfg, false)
			g.start("order.placed")
			send(t, g.sender, "order.paid", "paid")
			send(t, g.sender, "order.placed", "placed")
			g.want("placed")
			stream, err := js.Stream(t.Context(), "gocap")
			harness.Must(t, err)
			name := <-stream.ConsumerNames(t.Context()).Name()

			began := time.Now()
			if deleter == "an operator" {
				harness.Must(t, stream.DeleteConsumer(t.Context(), name))
			} else {
				g.start("order.placed", "order.paid")
				g.seen.WaitFor(t, []string{"paid"})
			}
			send(t, g.sender, "order.placed", "later")
			g.seen.WaitFor(t, []string{"later"})
			successor, err := stream.Consumer(t.Context(), name)
			harness.Must(t, err)
			if gap := successor.CachedInfo().Created.Sub(began); gap < time.Second {
				t.Errorf("the consumer was created %v after its deletion began", gap)
			}

			g.start("order.placed", "order.shipped") // which updates the consumer
			send(t, g.sender, "order.shipped", "shipped")
			g.seen.WaitFor(t, []string{"shipped"})
		})
	}
}

package brokers

import (
	"bytes"
	"net"
	"sync/atomic"
	"testing"
	"time"

	natsgo "github.com/nats-io/nats.go"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/nats"
)

// The server removes the files of a deleted consumer after it has freed the name, and would take those of a
// successor with them. The receivers here start again without a pause.
func TestNATSConsumerIsNotCreatedDuringItsDeletion(t *testing.T) {
	t.Parallel()
	for deleter, least := range map[string]time.Duration{"an operator": time.Second, "an instance with an added topic": 100 * time.Millisecond} {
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
			if gap := successor.CachedInfo().Created.Sub(began); gap < least {
				t.Errorf("the consumer was created %v after its deletion began", gap)
			}

			g.start("order.placed", "order.shipped") // which updates the consumer
			send(t, g.sender, "order.shipped", "shipped")
			g.seen.WaitFor(t, []string{"shipped"})
		})
	}
}

// lookupDropper leaves every other request for the group's consumer unanswered.
type lookupDropper struct {
	net.Conn

	lookups atomic.Int32
}

func (*lookupDropper) Dial(kind, addr string) (net.Conn, error) {
	conn, err := new(network).Dial(kind, addr)
	return &lookupDropper{Conn: conn}, err
}

func (d *lookupDropper) Write(p []byte) (int, error) {
	if lookup := []byte("CONSUMER.INFO.gocap."); bytes.Contains(p, lookup) && d.lookups.Add(1)%2 == 1 {
		p = bytes.ReplaceAll(p, []byte("$JS.API.CONSUMER.INFO"), []byte("ignored.CONSUMER.INFO"))
	}
	return d.Conn.Write(p)
}

// A cluster drops such requests while another instance creates the consumer.
func TestNATSDeclareAsksAgainForItsConsumer(t *testing.T) {
	t.Parallel()
	cfg, js := natsConfig(t)
	_, err := js.Conn().SubscribeSync("ignored.>") // or the server would answer that there is no responder
	harness.Must(t, err)
	harness.Must(t, js.Conn().Flush())
	cfg.Options = []natsgo.Option{natsgo.SetCustomDialer(new(lookupDropper))}
	harness.Must(t, closing(t, nats.New(cfg)).Declare(t.Context(), transport.Source{Group: "g.v1", Topics: []string{"a"}}))
}

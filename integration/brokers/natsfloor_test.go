package brokers

import (
	"strings"
	"testing"
	"time"

	natsgo "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/transport/nats"
)

// A replicated consumer has the floor 0 until its first message is acknowledged, wherever it has started.
func TestNATSReplacedConsumerHasAcknowledgedNothing(t *testing.T) {
	t.Parallel()
	nodes := startNATSCluster(t)
	conn, err := natsgo.Connect(nodes.url())
	harness.Must(t, err)
	t.Cleanup(conn.Close)
	js, err := jetstream.New(conn)
	harness.Must(t, err)
	for name, c := range map[string]struct {
		old      int
		consumer jetstream.ConsumerConfig
		refused  bool
	}{
		"new":      {30, jetstream.ConsumerConfig{DeliverPolicy: jetstream.DeliverNewPolicy}, true},
		"empty":    {0, jetstream.ConsumerConfig{DeliverPolicy: jetstream.DeliverNewPolicy}, false},
		"sequence": {30, jetstream.ConsumerConfig{DeliverPolicy: jetstream.DeliverByStartSequencePolicy, OptStartSeq: 31}, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			stream := succeed(t, func() (jetstream.Stream, error) {
				return js.CreateStream(t.Context(), jetstream.StreamConfig{Name: name, Subjects: []string{name}, Replicas: 3})
			})
			publish := func(text string) {
				id := jetstream.WithMsgID(uniqueName())
				succeed(t, func() (*jetstream.PubAck, error) { return js.Publish(t.Context(), name, []byte(`"`+text+`"`), id) })
			}
			for range c.old {
				publish("old")
			}
			c.consumer.Durable = "old"
			c.consumer.AckWait = time.Second
			old := succeed(t, func() (jetstream.Consumer, error) { return stream.CreateConsumer(t.Context(), c.consumer) })
			want := []string{"a", "b", "c"}
			for _, text := range want {
				publish(text)
			}
			testwait.Eventually(t, "the consumer has fetched three messages", func() bool {
				_, _ = old.Next(jetstream.FetchMaxWait(time.Second)) // its state shows the result
				info, err := old.Info(t.Context())
				return err == nil && info.NumAckPending == len(want)
			})
			testwait.Eventually(t, "the consumer is unused", func() bool {
				info, err := old.Info(t.Context())
				return err == nil && info.NumWaiting == 0 && info.TimeStamp.Sub(*info.Delivered.Last) > time.Second
			})

			var seen harness.Journal
			bus := harness.MemoryBus(t, closing(t, nats.New(nats.Config{
				URL: nodes.url(), Stream: name, Subjects: []string{name}, Consumers: map[string]string{"g.v1": "old"}, AckWait: time.Second,
			})), harness.Subscribe(name, seen.Handle))
			if !c.refused {
				harness.Start(t, bus)
				seen.WaitFor(t, want)
				seen.Exactly(t, want)
				return
			}
			err := bus.Start(t.Context())
			if err == nil {
				harness.Stop(t, bus)
			}
			if err == nil || !strings.Contains(err.Error(), "has not acknowledged its first message") {
				t.Errorf("Start returned %v, want a refusal", err)
			}
		})
	}
}

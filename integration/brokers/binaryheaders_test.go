package brokers

import (
	"context"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/kafka"
)

func TestKafkaHeaderKeepsItsBytes(t *testing.T) {
	t.Parallel()
	const value = "\x01\xff\xfe\x80\x00"
	cfg, _ := kafkaConfig(t)
	j := new(harness.Journal)
	forward := func(ctx context.Context, m *cap.Message) error {
		j.Add("received " + m.Headers["span"])
		return cap.Publish(ctx, nil, "copy", "x", cap.WithHeader("span", m.Headers["span"]))
	}
	record := func(_ context.Context, m *cap.Message) error {
		j.Add("forwarded " + m.Headers["span"] + m.Headers["gocap-binary"])
		return nil
	}
	store := harness.NewStore(t, "sqlite")
	bus := harness.StartBus(t, store, closing(t, kafka.New(cfg)), harness.WithSubscriptions(subscribe.To("original", forward), subscribe.To("copy", record)))
	original := &kgo.Record{Topic: cfg.Prefix + "original", Value: []byte(`"x"`), Headers: []kgo.RecordHeader{{Key: "span", Value: []byte(value)}}}
	harness.Must(t, kafkaClient(t, cfg.Brokers).ProduceSync(t.Context(), original).FirstErr())
	j.Wait(t, 2)
	harness.Stop(t, bus)
	j.Exactly(t, []string{"received " + value, "forwarded " + value})
}

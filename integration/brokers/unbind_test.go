package brokers

import (
	"testing"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/transport/kafka"
)

func TestKafkaUnbindEndsARemovedSubscription(t *testing.T) {
	t.Parallel()
	tr := kafka.New(kafka.Config{Brokers: startKafka(t).ListenAddrs()[0], Topic: "all", Partitions: 1, RefreshInterval: refresh})
	declare(t, closing(t, tr), "g", "order.placed", "order.paid")
	bus, seen := harness.Listen(t, tr, "order.placed")
	wantStored := func(marker string, want int) {
		t.Helper()
		send(t, tr, "order.paid", "paid")
		send(t, tr, "order.placed", marker)
		seen.WaitFor(t, []string{marker})
		op, err := bus.Operator()
		harness.Must(t, err)
		page, err := op.List(t.Context(), operator.Filter{Box: operator.Received, Topic: "order.paid"}, operator.Page{Limit: 10})
		harness.Must(t, err)
		if len(page.Messages) != want {
			t.Errorf("%s: the inbox has %d messages of the removed topic, want %d", marker, len(page.Messages), want)
		}
	}
	wantStored("bound", 1)
	harness.Must(t, tr.Unbind(t.Context(), "g.v1", "order.paid"))
	wantStored("unbound", 1)
	declare(t, tr, "g", "order.paid")
	wantStored("bound again", 2)
}

package brokers

import (
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/transport/rabbitmq"
)

func TestRabbitMQAutoDeleteQueueOutlastsItsFirstKey(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	cfg := rabbitConfig(t)
	cfg.Queue = rabbitmq.Classic
	cfg.AMQP.Queue.AutoDelete = true
	declareGroups(t, rabbitOpener(t, cfg)(nil), "g") // without a single active consumer
	bus, seen := listen(t, rabbitOpener(t, cfg)(nil), "order.placed")
	want := []string{"1", "2", "3"}
	for _, text := range want {
		harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "order.placed", text, cap.WithKey("k")))
	}
	seen.WaitFor(t, want)
	seen.Exactly(t, want)
	wantNote(t, bus, "auto-delete queue")
}

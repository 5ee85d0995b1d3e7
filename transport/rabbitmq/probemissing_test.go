package rabbitmq

import (
	"crypto/rand"
	"testing"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/internal/testkit/testenv"
)

func TestProbeCreatesNoQueue(t *testing.T) {
	t.Parallel()
	tr := New(Config{URL: testenv.RabbitMQ(t)})
	defer func() { _ = tr.Close() }()
	co, err := tr.shared.consume.get(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	name := "gocap-test-" + rand.Text()
	if found, err := probeQueue(t.Context(), co, name); err != nil || found != (queueSettings{}) {
		t.Errorf("the probe returned %+v, %v", found, err)
	}
	if err := tr.cfg.findQueue(t.Context(), co, name); !hasCode(err, amqp091.NotFound) {
		t.Errorf("looking for the queue returned %v", err)
	}
}

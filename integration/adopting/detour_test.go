package adopting

import (
	"testing"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/transport/rabbitmq"
)

func TestDelayQueueAndRetryExchangeKeepWorking(t *testing.T) {
	t.Parallel()
	r, j := newRabbit(t), new(harness.Journal)
	shop, again, queue, delay, retry := r.declare("shop"), r.declare("again"), r.name("q"), r.name("q.wait"), r.name("q.retry")
	for name, args := range map[string]amqp091.Table{
		queue: {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": retry},
		retry: {"x-dead-letter-exchange": again, "x-dead-letter-routing-key": "back", "x-message-ttl": 1},
		delay: {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": queue, "x-message-ttl": 1},
	} {
		_, err := r.QueueDeclare(name, true, false, false, false, args)
		harness.Must(t, err)
	}
	harness.Must(t, r.QueueBind(queue, "key", shop, false, nil))
	harness.Must(t, r.QueueBind(queue, "back", again, false, nil))
	r.put(shop, "key", "Placed", "retried")
	testwait.Eventually(t, "the old consumer rejects the message", func() bool {
		d, found, err := r.Get(queue, false)
		return err == nil && found && d.Reject(false) == nil
	})
	r.put("", delay, "Paid", "delayed")
	harness.Start(t, harness.MemoryBus(t, closing(t, rabbitmq.New(rabbitmq.Config{
		URL: r.url, Queue: rabbitmq.AsIs, Queues: map[string]string{"g.v1": queue},
		Routes: map[string]rabbitmq.Route{"placed": {Exchange: shop, Key: "key", Type: "Placed"}, "paid": {Exchange: shop, Key: "key", Type: "Paid"}},
	})), harness.Subscribe("placed", noting(j, "placed")), harness.Subscribe("paid", noting(j, "paid"))))
	wantExactly(t, j, "placed retried", "paid delayed")
}

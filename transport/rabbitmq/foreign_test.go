package rabbitmq_test

import (
	"testing"

	wmamqp "github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/rabbitmq"
)

func TestForeignMessagesKeepTopicAndID(t *testing.T) {
	t.Parallel()
	for _, kind := range []rabbitmq.QueueKind{rabbitmq.Quorum, rabbitmq.AsIs} {
		t.Run(kind.String(), func(t *testing.T) {
			t.Parallel()
			r, src := newGroup(t)
			queue, fanout, upstream := src.Group, src.Group+"-fanout", src.Group+"-upstream"
			if kind == rabbitmq.AsIs {
				r.declare(queue, nil)
			}
			tr := open(t, rabbitmq.Config{Queue: kind})
			c := receive(t, tr, src)
			r.on(func(ch *amqp091.Channel) error {
				if err := ch.ExchangeDeclare(fanout, "fanout", true, true, false, false, nil); err != nil {
					return err
				}
				return ch.QueueBind(queue, "", fanout, false, nil)
			})
			expiring := deadLettering("classic", queue)
			expiring["x-message-ttl"] = 1
			r.declare(upstream, expiring)
			defer r.deleteQueue(upstream)
			death := amqp091.Table{"queue": "other", "reason": "expired", "count": int64(1), "exchange": "e", "routing-keys": []any{"first"}}
			for id, m := range map[string]struct {
				exchange, key, topic string
				headers              amqp091.Table
			}{
				"default exchange":    {"", queue, queue, nil},
				"with a topic header": {"", queue, "named", amqp091.Table{transport.HeaderTopic: "named"}},
				"empty routing key":   {fanout, "", fanout, nil},
				"dead-lettered":       {"", upstream, upstream, nil},
				"shovelled":           {"", queue, "first", amqp091.Table{"x-death": []any{death}}},
				"forwarded":           {fanout, "new", "new", amqp091.Table{transport.HeaderTopic: "old", transport.HeaderID: "old"}},
			} {
				r.put(m.exchange, m.key, amqp091.Publishing{MessageId: id, Headers: m.headers, Body: []byte("body")})
				c.failUntilParked(tr, queue, m.topic, id)
			}
		})
	}
}

// The topic is the exchange name, and the id is in a header that only Watermill's
// marshaler knows.
func TestWatermillMessagesKeepTopicAndID(t *testing.T) {
	t.Parallel()
	r, src := newGroup(t)
	topic := src.Group + "-topic"
	src.Topics = []string{topic}
	cfg := rabbitmq.FromWatermill(wmamqp.NewDurablePubSubConfig(testenv.RabbitMQ(t), nil))
	cfg.DialTimeout = wait
	tr := &tidy{Transport: rabbitmq.New(cfg)}
	t.Cleanup(func() {
		_ = tr.Close()
		for _, suffix := range []string{"", ".retry", ".dlq"} {
			r.deleteQueue(src.Group + suffix)
		}
		r.deleteExchange(topic)
	})
	c := receive(t, tr, src)
	if tr.Traits().Wildcards {
		t.Error("fanout exchanges claim wildcards")
	}
	c.nothing(tr, topic) // its own messages arrive, too
	pub, err := wmamqp.DefaultMarshaler{}.Marshal(watermillMessage("7", "body"))
	must(t, err)
	r.put(topic, "", pub)
	c.failUntilParked(tr, src.Group, topic, "7")
}

package rabbitmq_test

import (
	"context"
	"testing"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/rabbitmq"
)

func TestQueueThatDropsOrderedMessagesIsRefused(t *testing.T) {
	t.Parallel()
	quorum := func(limit any) amqp091.Table {
		return amqp091.Table{
			"x-queue-type": "quorum", "x-delivery-limit": limit, "x-max-length": 1000, "x-overflow": "reject-publish", "x-expires": 3_600_000,
			"x-single-active-consumer": false, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "17",
		}
	}
	for name, c := range map[string]struct {
		autoDelete bool
		args       amqp091.Table
		want       string // empty if the queue is accepted
	}{
		"auto-delete":     {true, nil, "has auto-delete"},
		"limit 0":         {false, amqp091.Table{"x-queue-type": "quorum", "x-delivery-limit": 0}, "x-delivery-limit 0"},
		"limit 19":        {false, quorum(int64(19)), "x-delivery-limit 19"},
		"limit 20":        {false, quorum(20), ""},
		"no limit":        {false, amqp091.Table{"x-queue-type": "quorum"}, ""},
		"classic":         {false, nil, ""},
		"classic, limits": {false, amqp091.Table{"x-max-priority": 5, "x-message-ttl": 60_000}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			tr, r := open(t, rabbitmq.Config{Queue: rabbitmq.AsIs}), client(t)
			unordered := transport.Source{Group: newName(), Topics: []string{"a"}, Window: 1}
			r.on(func(ch *amqp091.Channel) error {
				_, err := ch.QueueDeclare(unordered.Group, true, c.autoDelete, false, false, c.args)
				return err
			})
			defer r.deleteQueue(unordered.Group)
			r.put("", unordered.Group, amqp091.Publishing{Body: []byte("kept")})
			must(t, tr.VerifySource(t.Context(), unordered))
			ordered, byDefault := unordered, unordered
			ordered.Ordered = true
			ordered.Elect = func(ctx context.Context, _ string, receive func(context.Context) error) error { return receive(ctx) }
			byDefault.MayOrder = true
			for _, src := range []transport.Source{ordered, byDefault} {
				err := tr.VerifySource(t.Context(), src)
				if c.want == "" {
					must(t, err)
					continue
				}
				wantSetupError(t, err, c.want, "subscribe.Unordered")
				ctx, cancel := context.WithTimeout(t.Context(), wait)
				wantSetupError(t, tr.Receive(ctx, src, func(context.Context, []transport.Delivery) { cancel() }), c.want)
				cancel()
			}
			if got := r.get(unordered.Group); string(got.Body) != "kept" {
				t.Errorf("the queue has %q", got.Body)
			}
		})
	}
}

func TestConfiguredLowDeliveryLimitIsRefused(t *testing.T) {
	t.Parallel()
	var cfg rabbitmq.Config
	cfg.AMQP.Queue.Arguments = amqp091.Table{"x-delivery-limit": 5}
	src := transport.Source{Group: newName(), Topics: []string{"a"}, MayOrder: true}
	wantSetupError(t, open(t, cfg).VerifySource(t.Context(), src), "x-delivery-limit 5")
}

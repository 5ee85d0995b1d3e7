package foreign

import (
	"context"
	"errors"
	"strings"
	"testing"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/rabbitmq"
)

func TestAMQPPropertiesReachTheHandler(t *testing.T) {
	t.Parallel()
	r := harness.NewRabbit(t)
	var j harness.Journal
	bus := harness.StartBus(t, memstore.New(memstore.Config{}), nil, r.Options, harness.WithSubscriptions(harness.Subscribe("t", func(ctx context.Context, m *cap.Message) error {
		h := m.Headers
		return j.Handle(ctx, strings.Join([]string{
			h[rabbitmq.HeaderContentType], h[rabbitmq.HeaderContentEncoding], h[rabbitmq.HeaderType], h[rabbitmq.HeaderCorrelationID], h[rabbitmq.HeaderReplyTo],
		}, ","))
	})))
	r.WithChannel(t, func(ch *amqp091.Channel) {
		r.Put(t, ch, "t", amqp091.Publishing{
			ContentType: "text/plain", ContentEncoding: "UTF-8", Type: "property", CorrelationId: "7", ReplyTo: "replies",
			Headers: amqp091.Table{rabbitmq.HeaderType: "header"},
		})
		j.WaitFor(t, []string{"text/plain,UTF-8,header,7,replies"})

		queue, err := ch.QueueDeclare("", false, true, true, false, nil)
		harness.Must(t, err)
		harness.Must(t, ch.QueueBind(queue.Name, "out", r.Exchange, false, nil))
		harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "out", 1, cap.WithHeader(rabbitmq.HeaderContentType, "application/json")))
		testwait.Eventually(t, "the message has the property", func() bool {
			d, _, err := ch.Get(queue.Name, true)
			return err == nil && d.ContentType == "application/json"
		})
	})
}

func TestTwoProducersWithOneMessageID(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	harness.EachStore(t, func(t *testing.T, store *gormstore.Store) {
		t.Helper()
		r := harness.NewRabbit(t)
		var j harness.Journal
		harness.StartBus(t, store, nil, r.Options, harness.WithSubscriptions(harness.Subscribe("t", j.Handle)))
		r.WithChannel(t, func(ch *amqp091.Channel) {
			for _, body := range []string{`"first"`, `"second"`, `"first"`, `"second"`} {
				r.Put(t, ch, "t", amqp091.Publishing{MessageId: "100", Body: []byte(body)})
			}
			r.Put(t, ch, "t", amqp091.Publishing{MessageId: "101", Body: []byte(`"last"`)})
		})
		j.WaitFor(t, []string{"first", "last"})
		testwait.Eventually(t, "the second is stored", func() bool { return harness.Int(t, store.DB(), "SELECT count(*) FROM cap_received") == 3 })
		harness.SameElements(t, harness.Strings(t, store.DB(), "SELECT body FROM cap_received WHERE status = 3"), []string{`"second"`})
		j.Exactly(t, []string{"first", "last"})
	})
}

func TestMapForeignInAGroupWithoutAnInbox(t *testing.T) {
	t.Parallel()
	r := harness.NewRabbit(t)
	var j harness.Journal
	handler := func(ctx context.Context, m *cap.Message) error { return j.Handle(ctx, m.ID) }
	harness.StartBus(t, memstore.New(memstore.Config{}), nil, r.Options,
		harness.WithSubscriptions(harness.Subscribe("t", handler, subscribe.BrokerRetry(3, harness.Never))), func(o *cap.Options) {
			o.MapForeign = func(m *cap.Message) (transport.Identity, error) {
				if m.ID == "refused" {
					return transport.Identity{}, errors.New("refused")
				}
				return transport.Identity{ID: "erp-" + m.ID}, nil
			}
		})
	r.WithChannel(t, func(ch *amqp091.Channel) {
		r.Put(t, ch, "t", amqp091.Publishing{MessageId: "refused"})
		r.Put(t, ch, "t", amqp091.Publishing{MessageId: "1"})
	})
	j.WaitFor(t, []string{"erp-1"})
	testwait.Eventually(t, "the refused message is parked", func() bool { return r.Ready(t, r.Queue("g")+".dlq") == 1 })
	j.Exactly(t, []string{"erp-1"})
}

package brokers

import (
	"testing"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/rabbitmq"
)

// A topic of Config.Routes has one binding for all the patterns that match it.
func TestRabbitRemovalKeepsTheRouteOfAnotherSubscription(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	for dropped, kept := range map[string]string{"order.*": "order.placed", "order.placed": "order.*"} {
		t.Run(dropped, func(t *testing.T) {
			t.Parallel()
			version, rabbit := uniqueName(), &harness.Rabbit{URL: testenv.RabbitMQ(t)}
			t.Cleanup(func() { deleteFromRabbit(t, version) })
			route := rabbitmq.Route{Exchange: "amq.direct", Key: version}
			r := roles{version: version, store: newStore(), broker: matrixTransport{open: func(string, string) (transport.Transport, func() error, error) {
				tr := rabbitmq.New(rabbitmq.Config{
					URL: rabbit.URL, Exchange: "gocap-matrix", Routes: map[string]rabbitmq.Route{"order.placed": route}, RefreshInterval: harness.Never,
				})
				return tr, tr.Close, nil
			}}}
			var seen harness.Journal
			harness.Stop(t, r.start(t, subscribe.To(kept, seen.Handle), subscribe.To(dropped, seen.Handle)))
			r.start(t, subscribe.To(kept, seen.Handle))
			r.remove(t, dropped)
			r.awaitUnbinding(t)

			rabbit.WithChannel(t, func(ch *amqp091.Channel) {
				harness.Must(t, ch.Confirm(false))
				returned := ch.NotifyReturn(make(chan amqp091.Return, 1))
				sent, err := ch.PublishWithDeferredConfirm(route.Exchange, route.Key, true, false, amqp091.Publishing{MessageId: "1", Body: []byte(`"foreign"`)})
				harness.Must(t, err)
				if !sent.Wait() || len(returned) > 0 {
					t.Fatal("no queue has taken the message")
				}
			})
			seen.WaitFor(t, []string{"foreign"})
		})
	}
}

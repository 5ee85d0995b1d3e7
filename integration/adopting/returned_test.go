package adopting

import (
	"context"
	"slices"
	"testing"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/rabbitmq"
)

// The old consumer has no prefetch limit, and the first two receivers stop in the middle of what it has returned.
func TestMessagesThatAreReturnedTwiceKeepTheirOrder(t *testing.T) {
	t.Parallel()
	r := newRabbit(t)
	queue, sent := r.name("q"), numbers(0, 2500)
	_, err := r.QueueDeclare(queue, true, false, false, false, amqp091.Table{"x-queue-type": "quorum"})
	harness.Must(t, err)
	for _, n := range sent {
		harness.Must(t, r.Publish("", queue, false, false, amqp091.Publishing{MessageId: n, Body: []byte(n)}))
	}
	old, err := r.conn.Channel()
	harness.Must(t, err)
	deliveries, err := old.Consume(queue, "", false, false, false, false, nil)
	harness.Must(t, err)
	for range 2000 {
		<-deliveries
	}
	harness.Must(t, old.Close())

	tr := closing(t, rabbitmq.New(rabbitmq.Config{URL: r.url, Queue: rabbitmq.AsIs, RefreshInterval: 200 * time.Millisecond}))
	src := transport.Source{
		Group: queue, Window: 100, Ordered: true,
		Elect: func(ctx context.Context, _ string, receive func(context.Context) error) error { return receive(ctx) },
	}
	var got []string
	for _, until := range []int{10, 700, len(sent)} {
		ctx, stop := context.WithCancel(t.Context())
		err := tr.Receive(ctx, src, func(_ context.Context, batch []transport.Delivery) {
			for _, d := range batch {
				if n := string(d.Message().Body); !slices.Contains(got, n) {
					got = append(got, n)
				}
				harness.Must(t, d.Ack())
				if len(got) == until {
					stop()
					return
				}
			}
		})
		stop()
		harness.Must(t, err)
	}
	for i, n := range sent {
		if got[i] != n {
			t.Fatalf("message %s has arrived in place of %s", got[i], n)
		}
	}
}

package adopting

import (
	"context"
	"slices"
	"testing"
	"time"

	wmamqp "github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/rabbitmq"
)

func (r *rabbit) awaitConsumers(queue string, n int) {
	r.t.Helper()
	testwait.Eventually(r.t, "the queue has its number of consumers", func() bool {
		q, err := r.QueueDeclarePassive(queue, true, false, false, false, nil)
		harness.Must(r.t, err)
		return q.Consumers == n
	})
}

// holdMessages starts a consumer that takes three messages and never acknowledges them.
func (r *rabbit) holdMessages(queue string) *amqp091.Channel {
	r.t.Helper()
	ch, err := r.conn.Channel()
	harness.Must(r.t, err)
	harness.Must(r.t, ch.Qos(3, 0, false))
	_, err = ch.Consume(queue, "", false, false, false, false, nil)
	harness.Must(r.t, err)
	return ch
}

func TestOrderedGroupOnAnExistingQueue(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		cfg  rabbitmq.Config
		args amqp091.Table
	}{
		"as is":            {rabbitmq.Config{Queue: rabbitmq.AsIs}, amqp091.Table{"x-queue-type": "quorum"}},
		".NET CAP":         {rabbitmq.Config{Queue: rabbitmq.DotNetCAP}, amqp091.Table{"x-message-ttl": int32(864_000_000)}},
		"Watermill":        {rabbitmq.Config{WatermillQueues: true}, nil},
		"deployed quorum":  {rabbitmq.Config{}, amqp091.Table{"x-queue-type": "quorum", "x-delivery-limit": int64(1<<31 - 1)}},
		"deployed classic": {rabbitmq.Config{Queue: rabbitmq.Classic}, amqp091.Table{"x-queue-type": "classic"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if c.cfg.Queue != rabbitmq.Quorum || c.cfg.WatermillQueues {
				testenv.Slow(t)
			}
			r, j, store := newRabbit(t), new(harness.Journal), harness.NewStore(t, "sqlite")
			queue, cfg := r.name("q"), c.cfg
			_, err := r.QueueDeclare(queue, true, false, false, false, c.args)
			harness.Must(t, err)
			cfg.URL, cfg.RefreshInterval = r.url, 200*time.Millisecond
			cfg.Queues, cfg.Routes = map[string]string{"g.v1": queue}, map[string]rabbitmq.Route{"t": {Key: queue}}
			start := func(stallTimeout time.Duration) *cap.Bus {
				return harness.StartBus(t, store, closing(t, rabbitmq.New(cfg)), harness.WithSubscriptions(harness.Subscribe("t", j.Handle, subscribe.Ordered())),
					func(o *cap.Options) { o.FallbackWindow, o.StallTimeout = time.Hour, stallTimeout })
			}
			put := func(from, to int) {
				for _, n := range numbers(from, to) {
					harness.Must(t, r.Publish("", queue, false, false, amqp091.Publishing{MessageId: n, Headers: amqp091.Table{transport.HeaderKey: "k"}, Body: quoted(n)}))
				}
			}

			old := r.holdMessages(queue)
			put(0, 10)
			first := start(time.Hour)
			harness.WantNote(t, first, "has another consumer")
			second := start(time.Second)
			if h := harness.Health(t.Context(), t, first); !h.Ready || len(h.Stalls) > 0 || j.Len() > 0 {
				t.Fatalf("beside the old consumer, %d messages were handled, and the health is %+v", j.Len(), h)
			}
			harness.Must(t, old.Close())
			j.Wait(t, 10)
			for _, bus := range []*cap.Bus{first, second} {
				if notes := bus.Health(t.Context()).Notes; harness.Mentions(notes, "has another consumer") {
					t.Errorf("after the old consumer has stopped, the notes are %q", notes)
				}
			}

			harness.Stop(t, first)
			put(10, 20)
			j.Wait(t, 20)

			old = r.holdMessages(queue)
			harness.WantReason(t, second, "receiving messages of group g has made no progress")
			r.awaitConsumers(queue, 1)
			put(20, 30)
			harness.Must(t, old.Close())
			j.Wait(t, 30)
			if got := j.Entries(); !slices.Equal(got, numbers(0, 30)) {
				t.Errorf("handled %v", got)
			}
		})
	}
}

func TestWaitingReceiverTakesNoDelivery(t *testing.T) {
	t.Parallel()
	r := newRabbit(t)
	queue := r.declare("q")
	old := r.holdMessages(queue)
	for _, n := range numbers(0, 4) {
		r.put(queue, "key", "", n)
	}
	bus, _ := harness.Listen(t, closing(t, rabbitmq.New(rabbitmq.Config{
		URL: r.url, Queue: rabbitmq.AsIs, Queues: map[string]string{"g.v1": queue}, Routes: map[string]rabbitmq.Route{"t": {Exchange: queue, Key: "key"}},
	})), "t", subscribe.Ordered())
	harness.WantNote(t, bus, "has another consumer")
	harness.Stop(t, bus)
	if d := r.get(queue); d.Redelivered {
		t.Error("the wait has counted towards a delivery limit")
	}
	harness.Must(t, old.Close())
}

func TestConsumerThatComesAtTheLastMomentIsNoticed(t *testing.T) {
	t.Parallel()
	r := newRabbit(t)
	queue := r.declare("q")
	old := r.holdMessages(queue)
	for _, n := range numbers(0, 10) {
		r.put(queue, "key", "", n)
	}
	tr := closing(t, rabbitmq.New(rabbitmq.Config{URL: r.url, Queue: rabbitmq.AsIs, RefreshInterval: 200 * time.Millisecond}))
	err := tr.Receive(t.Context(), transport.Source{
		Group: queue, Window: 10, Ordered: true,
		Elect: func(ctx context.Context, _ string, receive func(context.Context) error) error { return receive(ctx) },
		Waiting: func(string) func() {
			harness.Must(t, old.Close())
			return func() { r.holdMessages(queue) }
		},
	}, func(context.Context, []transport.Delivery) {
		t.Error("messages were delivered beside another consumer")
	})
	if err == nil || !harness.Mentions([]string{err.Error()}, "has another consumer") {
		t.Errorf("Receive returned %v", err)
	}
}

func TestOrderedGroupOnSeveralWatermillQueues(t *testing.T) {
	t.Parallel()
	r, j := newRabbit(t), new(harness.Journal)
	a, b := r.name("a"), r.name("b")
	cfg := rabbitmq.FromWatermill(wmamqp.NewDurableQueueConfig(r.url))
	cfg.RefreshInterval, cfg.AMQP.Queue.AutoDelete = 200*time.Millisecond, true
	bus := harness.Start(t, harness.MemoryBus(t, closing(t, rabbitmq.New(cfg)),
		harness.Subscribe(a, j.Handle, subscribe.Ordered()), harness.Subscribe(b, j.Handle, subscribe.Ordered())))
	for _, queue := range []string{a, b} {
		_, err := r.QueueDeclare(queue, true, true, false, false, nil) // as Watermill does
		harness.Must(t, err)
		r.put("", queue, "", queue)
	}
	wantExactly(t, j, a, b)
	harness.WantNote(t, bus, "reads 2 queues")
	harness.WantNote(t, bus, "auto-delete")
}

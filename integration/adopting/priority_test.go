package adopting

import (
	"slices"
	"strconv"
	"testing"

	"github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	"github.com/ThreeDotsLabs/watermill/message"
	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/transport/rabbitmq"
)

type priorityMarshaler struct{ rabbitmq.Marshaler }

func (p priorityMarshaler) Marshal(m *message.Message) (amqp091.Publishing, error) {
	publishing, err := p.Marshaler.Marshal(m)
	if priority, invalid := strconv.ParseUint(m.Metadata.Get("priority"), 10, 8); invalid == nil {
		publishing.Priority = uint8(priority)
	}
	return publishing, err
}

func (r *rabbit) declareWithPriorities(queue string) {
	_, err := r.QueueDeclare(queue, true, false, false, false, amqp091.Table{"x-max-priority": 9})
	harness.Must(r.t, err)
}

func (r *rabbit) awaitMessages(queue string, n int) {
	testwait.Eventually(r.t, "all messages are in "+queue, func() bool {
		q, err := r.QueueDeclarePassive(queue, true, false, false, false, nil)
		harness.Must(r.t, err)
		return q.Messages == n
	})
}

func TestPrioritiesReachAQueueThatIsNamedAtRunTime(t *testing.T) {
	t.Parallel()
	r, j := newRabbit(t), new(harness.Journal)
	own := r.declare("own")
	cfg := rabbitmq.FromWatermill(amqp.NewDurableQueueConfig(r.url))
	cfg.AMQP.Marshaler = priorityMarshaler{}
	cfg.Queue = rabbitmq.AsIs
	cfg.Queues = map[string]string{"g.v1": own}
	cfg.Routes = map[string]rabbitmq.Route{"task.done": {Exchange: own, Key: "key"}}
	bus := harness.StartBus(t, harness.NewStore(t, "sqlite"), closing(t, rabbitmq.New(cfg)), harness.WithSubscriptions(harness.Subscribe("task.done", j.Handle)))

	queue := r.name("gpu")
	harness.Must(t, bus.Publish(t.Context(), cap.NoTx, queue, "none"))
	harness.WantNote(t, bus, "unroutable")
	if r.hasQueue(queue) {
		t.Error("the publisher has declared the queue")
	}
	r.declareWithPriorities(queue)
	for _, priority := range []string{"1", "9", "5"} {
		harness.Must(t, bus.Publish(t.Context(), cap.NoTx, queue, priority, cap.WithHeader("priority", priority)))
	}
	r.awaitMessages(queue, 4)
	var got []string
	for range 4 {
		got = append(got, unquoted(r.get(queue).Body))
	}
	if want := []string{"9", "5", "1", "none"}; !slices.Equal(got, want) {
		t.Errorf("a plain consumer got %q, want %q", got, want)
	}

	r.put(own, "key", "", "from a plain producer")
	harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "task.done", "by its route"))
	wantExactly(t, j, "from a plain producer", "by its route")
}

func TestQueueWithArgumentsIsDeclaredByTheApplication(t *testing.T) {
	t.Parallel()
	r, j := newRabbit(t), new(harness.Journal)
	queue := r.name("tasks")
	cfg := rabbitmq.Config{
		URL: r.url, Queue: rabbitmq.AsIs, Queues: map[string]string{"g.v1": queue},
		Routes: map[string]rabbitmq.Route{"task": {Key: queue}},
	}
	bus := harness.MemoryBus(t, closing(t, rabbitmq.New(cfg)), harness.Subscribe("task", j.Handle))
	wantRefusal(t, bus, queue)
	if r.hasQueue(queue) {
		t.Error("the bus has declared the queue")
	}
	r.declareWithPriorities(queue)
	harness.Start(t, bus)
	r.put("", queue, "", "1")
	wantExactly(t, j, "1")
}

func TestQueueWithArgumentsIsDeclaredByTheBus(t *testing.T) {
	t.Parallel()
	r, j := newRabbit(t), new(harness.Journal)
	queue := r.name("tasks")
	cfg := rabbitmq.Config{
		URL: r.url, Queue: rabbitmq.Classic, Queues: map[string]string{"g.v1": queue},
		Routes: map[string]rabbitmq.Route{"task": {Key: queue}},
	}
	cfg.AMQP.Queue.Arguments = amqp091.Table{"x-max-priority": 9}
	harness.Start(t, harness.MemoryBus(t, closing(t, rabbitmq.New(cfg)), harness.Subscribe("task", j.Handle)))
	r.put("", queue, "", "1")
	wantExactly(t, j, "1")
	r.declareWithPriorities(queue) // the broker would refuse other arguments
}

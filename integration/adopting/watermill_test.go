package adopting

import (
	"context"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/rabbitmq"
)

func subscriber(t *testing.T, cfg amqp.Config, topics ...string) *amqp.Subscriber {
	t.Helper()
	sub, err := amqp.NewSubscriber(cfg, watermill.NopLogger{})
	harness.Must(t, err)
	for _, topic := range topics {
		harness.Must(t, sub.SubscribeInitialize(topic))
	}
	return closing(t, sub)
}

func publisher(t *testing.T, cfg amqp.Config) func(topic, text string) {
	t.Helper()
	pub, err := amqp.NewPublisher(cfg, watermill.NopLogger{})
	harness.Must(t, err)
	closing(t, pub)
	return func(topic, text string) {
		harness.Must(t, pub.Publish(topic, message.NewMessage(watermill.NewUUID(), quoted(text))))
	}
}

func pubSub(r *rabbit, suffix string) amqp.Config {
	return amqp.NewDurablePubSubConfig(r.url, amqp.GenerateQueueNameTopicNameWithSuffix(suffix))
}

func TestServiceBesideItsWatermillRelease(t *testing.T) {
	t.Parallel()
	for name, config := range map[string]func(*rabbit) amqp.Config{
		"pubsub": func(r *rabbit) amqp.Config { return pubSub(r, "X") },
		"queue":  func(r *rabbit) amqp.Config { return amqp.NewDurableQueueConfig(r.url) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r, j := newRabbit(t), new(harness.Journal)
			topic := func(name string) string { r.name(name + "_X"); return r.name(name) }
			booked, paid, out := topic("booked"), topic("paid"), topic("out")
			old, publish := subscriber(t, config(r), booked, out), publisher(t, config(r))
			publish(booked, "backlog")

			cfg := rabbitmq.FromWatermill(config(r))
			cfg.WatermillQueues = name == "pubsub"
			bus := harness.Start(t, harness.MemoryBus(t, closing(t, rabbitmq.New(cfg)),
				harness.Subscribe(booked, noting(j, "booked")), harness.Subscribe(paid, noting(j, "paid"))))
			publish(paid, "first")
			want := []string{"booked backlog", "paid first"}
			wantExactly(t, j, want...)

			shared, err := old.Subscribe(t.Context(), paid) // on a queue that the bus has declared
			harness.Must(t, err)
			go func() {
				for m := range shared {
					j.Add("paid " + unquoted(m.Payload))
					m.Ack()
				}
			}()
			for _, n := range numbers(0, 20) {
				publish(paid, n)
				want = append(want, "paid "+n)
			}
			neighbour, err := old.Subscribe(t.Context(), out)
			harness.Must(t, err)
			id := cap.NewID()
			harness.Must(t, bus.Publish(t.Context(), cap.NoTx, out, "sent", cap.WithID(id), cap.WithHeader("name", "Sent")))
			if m := testwait.Receive(t, "the neighbour's message", neighbour); !m.Ack() || m.UUID != id || m.Metadata["name"] != "Sent" || unquoted(m.Payload) != "sent" {
				t.Errorf("the neighbour got %s %v %s", m.UUID, m.Metadata, m.Payload)
			}
			wantExactly(t, j, want...)
		})
	}
}

func TestQueueForEachCQRSHandlerAndForCommands(t *testing.T) {
	t.Parallel()
	r, j := newRabbit(t), new(harness.Journal)
	event, command, commands := r.name("event"), r.name("command"), amqp.NewDurableQueueConfig(r.url)
	subscriber(t, pubSub(r, "A"), event)
	subscriber(t, pubSub(r, "B"), event)
	subscriber(t, commands, command)
	r.name("event_A")
	publisher(t, pubSub(r, ""))(event, "1")
	publisher(t, commands)(command, "2")

	cfg := rabbitmq.FromWatermill(pubSub(r, "A"))
	cfg.WatermillQueues = true
	cfg.Queues = map[string]string{"g.v1": "", "b.v1": r.name("event_B")}
	cfg.Routes = map[string]rabbitmq.Route{command: {Key: command}}
	bus := harness.Start(t, harness.MemoryBus(t, closing(t, rabbitmq.New(cfg)), harness.Subscribe(event, noting(j, "a")),
		subscribe.To(event, noting(j, "b"), subscribe.Group("b")), harness.Subscribe(command, noting(j, "command"))))
	harness.Must(t, bus.Publish(t.Context(), cap.NoTx, command, "3"))
	wantExactly(t, j, "a 1", "b 1", "command 2", "command 3")
}

func TestOwnQueueBesideWatermillsIsReported(t *testing.T) {
	t.Parallel()
	r := newRabbit(t)
	subscriber(t, pubSub(r, "X"), r.name("event"))
	bus := harness.Start(t, harness.MemoryBus(t, closing(t, rabbitmq.New(rabbitmq.FromWatermill(pubSub(r, "X")))),
		subscribe.To(r.name("event"), func(context.Context, string) error { return nil }, subscribe.Group(r.prefix))))
	harness.WantNote(t, bus, "reads queue "+r.name(".v1_X")+", and not Watermill's queue "+r.name("event_X"))
}

func TestMisspelledGroupGetsNoSecondWatermillQueue(t *testing.T) {
	t.Parallel()
	r := newRabbit(t)
	r.name("event_A")
	cfg := rabbitmq.FromWatermill(pubSub(r, "A"))
	cfg.WatermillQueues, cfg.Queues = true, map[string]string{"g": r.name("event_B")}
	wantRefusal(t, harness.MemoryBus(t, closing(t, rabbitmq.New(cfg)), harness.Subscribe(r.name("event"), new(harness.Journal).Handle)), "is not in Config.Queues")
}

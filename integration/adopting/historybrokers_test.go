package adopting

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"
	amqp091 "github.com/rabbitmq/amqp091-go"
	kafkago "github.com/segmentio/kafka-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/integration/internal/kafkatopic"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/kafka"
	"github.com/capbus/gocap/transport/nats"
	"github.com/capbus/gocap/transport/rabbitmq"
)

// plainBroker is a queue with a producer and a consumer loop that do not use gocap.
type plainBroker struct {
	kind, address, name string
	publish             func(c change, body []byte) error
	// consume handles and acknowledges one message at a time, until ctx ends.
	consume func(ctx context.Context, handle func(body []byte) error) error
}

// catalogBroker describes a plainBroker as the guide does.
func catalogBroker(kind, address, name string) func(*cap.Options) {
	existing := map[string]string{"g.v1": name}
	return func(o *cap.Options) {
		switch kind {
		case "rabbitmq":
			routes := map[string]rabbitmq.Route{}
			for _, topic := range changeTopics() {
				routes[topic] = rabbitmq.Route{Exchange: name, Key: "key", Type: topic}
			}
			o.Transport = rabbitmq.New(rabbitmq.Config{URL: address, Queue: rabbitmq.AsIs, Queues: existing, Routes: routes})
		case "kafka":
			o.Transport = kafka.New(kafka.Config{Brokers: address, Topic: name, Groups: existing, SessionTimeout: 6 * time.Second})
			o.MapForeign = func(m *cap.Message) (transport.Identity, error) {
				return transport.Identity{ID: m.Headers["id"], Topic: m.Headers["type"]}, nil
			}
		default:
			o.Transport = nats.New(nats.Config{URL: address, AllowLoss: true, Stream: name, Subjects: []string{"product.>"}, Consumers: existing, AckWait: 3 * time.Second})
		}
	}
}

func plainRabbit(t *testing.T) plainBroker {
	t.Helper()
	r := newRabbit(t)
	b := plainBroker{kind: "rabbitmq", address: r.url, name: r.declare("products")}
	b.publish = func(c change, body []byte) error {
		return r.Publish(b.name, "key", false, false, amqp091.Publishing{Type: c.Topic, MessageId: c.ID, Body: body})
	}
	b.consume = func(ctx context.Context, handle func([]byte) error) error {
		ch, err := r.conn.Channel()
		if err != nil {
			return err
		}
		if err := ch.Qos(50, 0, false); err != nil {
			return err
		}
		deliveries, err := ch.Consume(b.name, "", false, false, false, false, nil)
		for err == nil && ctx.Err() == nil {
			select {
			case d := <-deliveries:
				err = errors.Join(handle(d.Body), d.Ack(false))
			case <-ctx.Done():
			}
		}
		return errors.Join(err, ch.Close())
	}
	return b
}

func plainKafka(t *testing.T) plainBroker {
	t.Helper()
	b := plainBroker{kind: "kafka", address: testenv.Kafka(t), name: unique()}
	client := kafkaClient(t, b.name, kgo.ProducerLinger(0))
	kafkatopic.Create(t, b.address, b.name, 3)
	b.publish = func(c change, body []byte) error {
		headers := []kgo.RecordHeader{{Key: "id", Value: []byte(c.ID)}, {Key: "type", Value: []byte(c.Topic)}}
		return client.ProduceSync(t.Context(), &kgo.Record{Topic: b.name, Key: []byte(c.Product), Value: body, Headers: headers}).FirstErr()
	}
	b.consume = func(ctx context.Context, handle func([]byte) error) (err error) {
		reader := kafkago.NewReader(kafkago.ReaderConfig{
			Brokers: strings.Split(b.address, ","), GroupID: b.name, Topic: b.name, MaxWait: 200 * time.Millisecond, WatchPartitionChanges: true,
		})
		for err == nil && ctx.Err() == nil {
			if m, fetchErr := reader.FetchMessage(ctx); fetchErr == nil {
				err = errors.Join(handle(m.Value), reader.CommitMessages(context.WithoutCancel(ctx), m))
			}
		}
		return errors.Join(err, reader.Close())
	}
	return b
}

func plainNATS(t *testing.T) plainBroker {
	t.Helper()
	node, js := startNATS(t)
	b := plainBroker{kind: "nats", address: node.ClientURL(), name: unique()}
	stream, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: b.name, Subjects: []string{"product.>"}})
	harness.Must(t, err)
	durable, err := stream.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: b.name, AckWait: 10 * time.Second, MaxAckPending: 1})
	harness.Must(t, err)
	b.publish = func(c change, body []byte) error {
		_, err := js.Publish(t.Context(), c.Topic, body, jetstream.WithMsgID(c.ID))
		return err
	}
	b.consume = func(ctx context.Context, handle func([]byte) error) (err error) {
		for err == nil && ctx.Err() == nil {
			if m, fetchErr := durable.Next(jetstream.FetchMaxWait(time.Second)); fetchErr == nil {
				err = errors.Join(handle(m.Data()), m.DoubleAck(context.WithoutCancel(ctx)))
			}
		}
		return err
	}
	return b
}

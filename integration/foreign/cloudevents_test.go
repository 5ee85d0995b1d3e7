package foreign

import (
	"bytes"
	"context"
	"fmt"
	"reflect"
	"testing"
	"time"

	"github.com/IBM/sarama"
	"github.com/cloudevents/sdk-go/protocol/kafka_sarama/v2"
	"github.com/cloudevents/sdk-go/protocol/nats_jetstream/v2"
	"github.com/cloudevents/sdk-go/v2/binding"
	"github.com/cloudevents/sdk-go/v2/event"
	natsgo "github.com/nats-io/nats.go"

	"github.com/capbus/gocap/codec/cloudevent"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/transport"
)

// sdkBinding converts between our messages and those of a protocol of the official SDK.
type sdkBinding struct {
	binary cloudevent.Mode
	write  func(ctx context.Context, e binding.Message) (*transport.Message, error)
	read   func(m *transport.Message) binding.Message
}

func kafkaBinding() sdkBinding {
	return sdkBinding{cloudevent.BinaryKafka, func(ctx context.Context, e binding.Message) (*transport.Message, error) {
		var record sarama.ProducerMessage
		if err := kafka_sarama.WriteProducerMessage(ctx, e, &record); err != nil {
			return nil, err
		}
		body, err := record.Value.Encode()
		m := &transport.Message{Headers: map[string]string{}, Body: body}
		for _, h := range record.Headers {
			m.Headers[string(h.Key)] = string(h.Value)
		}
		return m, err
	}, func(m *transport.Message) binding.Message {
		record := &sarama.ConsumerMessage{Value: m.Body}
		for name, value := range m.Headers {
			record.Headers = append(record.Headers, &sarama.RecordHeader{Key: []byte(name), Value: []byte(value)})
		}
		return kafka_sarama.NewMessageFromConsumerMessage(record)
	}}
}

func natsBinding() sdkBinding {
	return sdkBinding{cloudevent.BinaryNATS, func(ctx context.Context, e binding.Message) (*transport.Message, error) {
		var body bytes.Buffer
		header, err := nats_jetstream.WriteMsg(ctx, e, &body)
		m := &transport.Message{Headers: map[string]string{}, Body: body.Bytes()}
		for name := range header {
			m.Headers[name] = header.Get(name)
		}
		return m, err
	}, func(m *transport.Message) binding.Message {
		msg := &natsgo.Msg{Data: m.Body, Header: natsgo.Header{}}
		for name, value := range m.Headers {
			msg.Header.Set(name, value)
		}
		return nats_jetstream.NewMessage(msg)
	}}
}

func sdkEvent(e cloudevent.Event) *event.Event {
	theirs := event.New()
	theirs.SetID(e.ID)
	theirs.SetSource(e.Source)
	theirs.SetType(e.Type)
	theirs.SetSubject(e.Subject)
	theirs.SetTime(e.Time)
	theirs.SetDataSchema(e.DataSchema)
	theirs.SetDataContentType(e.DataContentType)
	theirs.SetExtension("tenant", e.Extensions["tenant"])
	theirs.DataEncoded, theirs.DataBase64 = e.Data, e.DataContentType == "application/octet-stream"
	return &theirs
}

func TestCloudEventsAgreeWithTheSDK(t *testing.T) {
	t.Parallel()
	for _, b := range []sdkBinding{kafkaBinding(), natsBinding()} {
		for mode, force := range map[cloudevent.Mode]func(context.Context) context.Context{
			b.binary: binding.WithForceBinary, cloudevent.Structured: binding.WithForceStructured,
		} {
			for contentType, data := range map[string]string{"application/json": `{"amount":5}`, "text/plain": `a "b"`, "application/octet-stream": "\x00\xff"} {
				t.Run(fmt.Sprint(b.binary, " ", mode, " ", contentType), func(t *testing.T) {
					t.Parallel()
					ours := cloudevent.Event{
						ID: "1", Source: "/shop", Type: "order.placed", Subject: "Müller", Time: time.Unix(1772619630, 123).UTC(),
						DataSchema: "urn:order", DataContentType: contentType, Extensions: map[string]string{"tenant": "a"}, Data: []byte(data),
					}
					m, err := b.write(force(t.Context()), binding.ToMessage(sdkEvent(ours)))
					harness.Must(t, err)
					if got, _ := cloudevent.Read(m); !reflect.DeepEqual(got, ours) {
						t.Errorf("read %+v from %v %s", got, m.Headers, m.Body)
					}

					m.Headers, m.Body, err = ours.Encode(mode)
					harness.Must(t, err)
					got, err := binding.ToEvent(t.Context(), b.read(m))
					harness.Must(t, err)
					harness.Must(t, got.Validate())
					for name := range got.Extensions() {
						if name != "tenant" {
							got.SetExtension(name, nil) // the Kafka binding adds the record's position
						}
					}
					if want := sdkEvent(ours); got.Context.String() != want.Context.String() || !bytes.Equal(got.Data(), ours.Data) {
						t.Errorf("the SDK read %s, want %s", got, want)
					}
				})
			}
		}
	}
}

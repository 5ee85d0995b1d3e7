package adopting

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"
	amqp091 "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/codec/cloudevent"
	"github.com/capbus/gocap/codec/encryption"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/integration/internal/kafkatopic"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/kafka"
	"github.com/capbus/gocap/transport/memqueue"
	"github.com/capbus/gocap/transport/nats"
	"github.com/capbus/gocap/transport/rabbitmq"
)

// forward publishes a message again, as docs/adopting.md does.
func forward(ctx context.Context, m *cap.Message, topic string) error {
	record, _ := kafka.RecordOf(m)
	opts := []cap.PublishOption{cap.WithCodec(transport.Bytes), cap.WithBinaryKey(record.Key)}
	if cap.IsTombstone(m) {
		opts = append(opts, cap.WithTombstone())
	}
	for name, value := range m.Headers {
		if !strings.HasPrefix(name, "cap-") {
			opts = append(opts, cap.WithHeader(name, value))
		}
	}
	return cap.Publish(ctx, nil, topic, m.Body, opts...)
}

func inRetry(handle func(context.Context, *cap.Message) error) func(context.Context, *cap.Message) error {
	return func(ctx context.Context, m *cap.Message) error {
		if info, _ := cap.InfoFromContext(ctx); info.Attempt == 1 {
			return errors.New("the first attempt fails")
		}
		return handle(ctx, m)
	}
}

func TestKafkaRecordsAreForwardedWhole(t *testing.T) {
	t.Parallel()
	for name, option := range map[string]func(*cap.Options){
		"default": func(*cap.Options) {},
		"mapped": func(o *cap.Options) {
			o.MapForeign = func(m *cap.Message) (transport.Identity, error) {
				return transport.Identity{ID: "event " + m.Headers["n"], Key: "mapped"}, nil
			}
		},
		"key runs": func(o *cap.Options) { o.KeyRun = 10 },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			forwardKafkaRecords(t, option)
		})
	}
}

func forwardKafkaRecords(t *testing.T, option func(*cap.Options)) {
	t.Helper()
	in := unique()
	out := unique()
	producer := kafkaClient(t, in, kgo.DefaultProduceTopic(in), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	kafkatopic.Create(t, testenv.Kafka(t), in, 2)
	kafkatopic.Create(t, testenv.Kafka(t), out, 2)
	then := time.Now().Add(-time.Hour).Truncate(time.Millisecond)
	sent := map[string]*kgo.Record{}
	var positions []string
	for _, key := range [][]byte{nil, {}, []byte("ff00"), {0xff, 0}, bytes.Repeat([]byte{0xfe}, 200), bytes.Repeat([]byte("k"), 300)} {
		for _, value := range [][]byte{[]byte("value"), {}, nil} {
			n := fmt.Sprint(len(sent))
			r := &kgo.Record{Key: key, Value: value, Partition: 1, Timestamp: then, Headers: []kgo.RecordHeader{
				{Key: "n", Value: []byte("repeated")},
				{Key: "n", Value: []byte(n)},
				{Key: "null"},
				{Key: "binary", Value: []byte{'a', 0xff, 0}},
				{Key: "cap-msg-id", Value: []byte(n)},
				{Key: "cap-tombstone", Value: []byte(n + " true")},
			}}
			harness.Must(t, producer.ProduceSync(t.Context(), r).FirstErr())
			sent[n] = r
			positions = append(positions, fmt.Sprint(kafka.Record{Topic: in, Partition: 1, Offset: r.Offset, Time: then, Key: key}, true))
		}
	}
	j := new(harness.Journal)
	sub := harness.Subscribe(in, inRetry(func(ctx context.Context, m *cap.Message) error {
		j.Add(fmt.Sprint(kafka.RecordOf(m)))
		return forward(ctx, m, out)
	}), subscribe.Sequential("records"))
	tr := closing(t, kafka.New(kafka.Config{Brokers: testenv.Kafka(t)}))
	harness.Start(t, harness.NewBus(t, memstore.New(memstore.Config{}), tr, harness.WithSubscriptions(sub), option, func(o *cap.Options) { o.GroupNamePrefix = in }))
	wantExactly(t, j, positions...)

	consumer := kafkaClient(t, out, kgo.ConsumeTopics(out))
	for seen := map[*kgo.Record]bool{}; len(seen) < len(sent); {
		for _, got := range testwait.Call(t, "records", func() kgo.Fetches { return consumer.PollFetches(t.Context()) }).Records() {
			headers := map[string][]byte{}
			for _, h := range got.Headers {
				headers[h.Key] = h.Value
			}
			want := sent[string(headers["n"])]
			seen[want] = true
			if !reflect.DeepEqual(got.Key, want.Key) || !reflect.DeepEqual(got.Value, want.Value) {
				t.Errorf("got %#v = %#v, want %#v = %#v", got.Key, got.Value, want.Key, want.Value)
			}
			if got.Key != nil && int(got.Partition) != kgo.StickyKeyPartitioner(nil).ForTopic(out).Partition(want, 2) {
				t.Errorf("key %q is in partition %d", got.Key, got.Partition)
			}
			if !got.Timestamp.After(then) || len(headers) != len(got.Headers) || headers["null"] == nil || string(headers["binary"]) != "a\xff\x00" {
				t.Errorf("the guide lists other changes: %s, %q", got.Timestamp, got.Headers)
			}
		}
	}
}

func TestOnlyTheOptionPublishesATombstone(t *testing.T) {
	t.Parallel()
	keys, err := encryption.NewKeyRing("k", map[string][]byte{"k": []byte(cap.NewID()[:32])})
	harness.Must(t, err)
	j := new(harness.Journal)
	sub := harness.Subscribe("#", func(ctx context.Context, m *cap.Message) error {
		return j.Handle(ctx, fmt.Sprintf("%s %t", m.Topic, cap.IsTombstone(m)))
	})
	_, store := openDB(t, "pgx")
	bus := harness.Start(t, harness.NewBus(t, store, memqueue.New(memqueue.Config{}), harness.WithSubscriptions(sub), func(o *cap.Options) {
		o.Encryption = encryption.New(encryption.Config{Keys: keys, Topics: []string{"secret"}, Mode: encryption.Encrypt})
	}))
	publish := func(topic string, msg any, opts ...cap.PublishOption) error {
		return bus.Publish(t.Context(), cap.NoTx, topic, msg, opts...)
	}
	id := cap.NewID()
	harness.Must(t, publish("secret", nil, cap.WithTombstone(), cap.WithBinaryKey([]byte{0})))
	harness.Must(t, publish("zero", struct{ N int }{}, cap.WithTombstone()))
	harness.Must(t, publish("copied", []byte(nil), cap.WithCodec(transport.Bytes), cap.WithID(id), cap.WithHeader("cap-tombstone", id+" true")))
	wantExactly(t, j, "secret true", "zero true", "copied false")
	var size int
	harness.Must(t, store.DB().Raw("SELECT max(length(body)) FROM cap_published").Row().Scan(&size))
	if size != 0 {
		t.Errorf("a stored body has %d bytes", size)
	}
	for _, err := range []error{
		publish("t", "content", cap.WithTombstone()),
		publish("t", nil, cap.WithTombstone(), cap.WithCloudEvent(cloudevent.Event{Source: "/s"}, cloudevent.Structured)),
	} {
		if err == nil || !strings.Contains(err.Error(), "WithTombstone") {
			t.Errorf("a tombstone with content: %v", err)
		}
	}
}

func TestNATSPositionIsKnownInARetry(t *testing.T) {
	t.Parallel()
	node, js := startNATS(t)
	stream, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "S", Subjects: []string{"t"}, FirstSeq: 70})
	harness.Must(t, err)
	j := new(harness.Journal)
	tr := closing(t, nats.New(nats.Config{URL: node.ClientURL(), AllowLoss: true, Stream: "S", Subjects: []string{"t"}}))
	bus := harness.Start(t, harness.MemoryBus(t, tr, harness.Subscribe("t", inRetry(func(ctx context.Context, m *cap.Message) error {
		p, ok := nats.PositionOf(m)
		return j.Handle(ctx, fmt.Sprint(p.Stream, p.Sequence, p.Time.UnixNano(), ok))
	}))))
	_, err = js.Publish(t.Context(), "t", nil)
	harness.Must(t, err)
	harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "t", "own"))
	j.Wait(t, 2)
	var want []string
	for _, sequence := range []uint64{70, 71} {
		stored, err := stream.GetMsg(t.Context(), sequence)
		harness.Must(t, err)
		want = append(want, fmt.Sprint("S", sequence, stored.Time.UnixNano(), true))
	}
	wantExactly(t, j, want...)
}

func TestWhatForwardingChangesOnRabbitMQ(t *testing.T) {
	t.Parallel()
	r := newRabbit(t)
	in := r.declare("in")
	out := r.declare("out")
	tr := closing(t, rabbitmq.New(rabbitmq.Config{
		URL: r.url, Queue: rabbitmq.AsIs, Queues: map[string]string{"g.v1": in}, SendProperties: true,
		Routes: map[string]rabbitmq.Route{"in": {Exchange: in, Key: "key"}, "out": {Exchange: out, Key: "key"}},
	}))
	harness.Start(t, harness.MemoryBus(t, tr, harness.Subscribe("in", func(ctx context.Context, m *cap.Message) error { return forward(ctx, m, "out") })))
	harness.Must(t, r.Publish(in, "key", false, false, amqp091.Publishing{
		ContentType: "text/plain", ContentEncoding: "identity", Type: "kind", CorrelationId: "c", ReplyTo: "r",
		MessageId: "1", Timestamp: time.Unix(1000, 0), Priority: 3, Expiration: "600000", AppId: "app", Body: []byte{0xff},
		Headers: amqp091.Table{"number": int32(7), "null": nil, "binary": []byte{'a', 0xff}, "list": []any{"a", "b"}},
	}))
	d := r.get(out)
	got := []any{d.ContentType, d.ContentEncoding, d.Type, d.CorrelationId, d.ReplyTo, d.Body, d.Headers["number"], d.Headers["null"], d.Headers["binary"], d.Headers["list"]}
	want := []any{"text/plain", "identity", "kind", "c", "r", []byte{0xff}, "7", "", "hex:61ff", `["a","b"]`}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	if d.MessageId == "1" || !d.Timestamp.IsZero() || d.Priority != 0 || d.Expiration != "" || d.AppId != "" || d.DeliveryMode != amqp091.Persistent {
		t.Errorf("the guide lists other changes: %+v", d)
	}
}

package adopting

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/IBM/sarama"
	"github.com/rcrowley/go-metrics"
	kafkago "github.com/segmentio/kafka-go"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/kafka"
)

// kafkaClient returns a client that deletes a topic when the test ends.
func kafkaClient(t *testing.T, topic string, opts ...kgo.Opt) *kgo.Client {
	t.Helper()
	client, err := kgo.NewClient(append(opts, kgo.SeedBrokers(strings.Split(testenv.Kafka(t), ",")...))...)
	harness.Must(t, err)
	t.Cleanup(func() {
		_, _ = kadm.NewClient(client).DeleteTopics(context.WithoutCancel(t.Context()), topic)
		client.Close()
	})
	return client
}

func sendKeys(t *testing.T, tr transport.Transport, topic string, keys []string) {
	t.Helper()
	var msgs []*transport.Message
	for _, key := range keys {
		m := harness.Message(topic, key)
		m.Headers[transport.HeaderKey], msgs = key, append(msgs, m)
	}
	harness.Must(t, errors.Join(tr.Send(t.Context(), msgs)...))
}

func TestKeysKeepTheirPartitions(t *testing.T) {
	t.Parallel()
	for hash, balancer := range map[kafka.KeyHash]kafkago.Balancer{
		kafka.FNV1a: &kafkago.Hash{}, kafka.CRC32: kafkago.CRC32Balancer{}, kafka.Murmur2: kafkago.Murmur2Balancer{},
	} {
		t.Run(string(hash), func(t *testing.T) {
			t.Parallel()
			topic := unique()
			sendKeys(t, closing(t, kafka.New(kafka.Config{Brokers: testenv.Kafka(t), KeyHash: hash, Partitions: 3})), topic, numbers(0, 200))
			client := kafkaClient(t, topic, kgo.ConsumeTopics(topic))
			for left := 200; left > 0; {
				for _, r := range testwait.Call(t, "records", func() kgo.Fetches { return client.PollFetches(t.Context()) }).Records() {
					left--
					bySarama, err := sarama.NewHashPartitioner(topic).Partition(&sarama.ProducerMessage{Key: sarama.ByteEncoder(r.Key)}, 3)
					harness.Must(t, err)
					if want := balancer.Balance(kafkago.Message{Key: r.Key}, 0, 1, 2); int(r.Partition) != want || hash == kafka.FNV1a && r.Partition != bySarama {
						t.Fatalf("key %s is in partition %d; kafka-go chooses %d, and sarama %d", r.Key, r.Partition, want, bySarama)
					}
				}
			}
		})
	}
}

type saramaHandler struct{ j *harness.Journal }

func (saramaHandler) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (saramaHandler) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (h saramaHandler) ConsumeClaim(s sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for m := range claim.Messages() {
		s.MarkMessage(m, "")
		s.Commit()
		h.j.Add(unquoted(m.Value))
	}
	return nil
}

func readWithSarama(ctx context.Context, brokers []string, name string, j *harness.Journal) error {
	cfg := sarama.NewConfig()
	cfg.Consumer.Offsets.Initial, cfg.Consumer.Group.Heartbeat.Interval = sarama.OffsetOldest, 200*time.Millisecond
	group, err := sarama.NewConsumerGroup(brokers, name, cfg)
	if err != nil {
		return err
	}
	for ctx.Err() == nil {
		_ = group.Consume(ctx, []string{name}, saramaHandler{j}) // returns at each rebalance
	}
	return group.Close()
}

func readWithKafkaGo(ctx context.Context, brokers []string, name string, j *harness.Journal) error {
	reader := kafkago.NewReader(kafkago.ReaderConfig{Brokers: brokers, GroupID: name, Topic: name, MaxWait: 200 * time.Millisecond, HeartbeatInterval: 200 * time.Millisecond})
	for ctx.Err() == nil {
		if m, err := reader.ReadMessage(ctx); err == nil {
			j.Add(unquoted(m.Value))
		}
	}
	return reader.Close()
}

func TestKafkaGroupIsSharedWithItsOldRelease(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	metrics.UseNilMetrics = true // sarama's meters leave a goroutine
	for client, read := range map[string]func(context.Context, []string, string, *harness.Journal) error{"sarama": readWithSarama, "kafka-go": readWithKafkaGo} {
		t.Run(client, func(t *testing.T) {
			t.Parallel()
			name, brokers, j := unique(), testenv.Kafka(t), new(harness.Journal)
			admin := kadm.NewClient(kafkaClient(t, name))
			open := func(group, existing string) *kafka.Transport {
				return closing(t, kafka.New(kafka.Config{Brokers: brokers, Partitions: 2, Groups: map[string]string{group: existing}, KeyHash: kafka.FNV1a}))
			}
			startOld := func() (stop func()) {
				ctx, cancel := context.WithCancel(t.Context())
				done := make(chan error, 1)
				go func() { done <- read(ctx, strings.Split(brokers, ","), name, j) }()
				stop = sync.OnceFunc(func() { cancel(); harness.Must(t, <-done) })
				t.Cleanup(stop)
				return stop
			}
			tr := open("g.v1", name)
			traffic := func(members int) {
				testwait.Eventually(t, "the group is stable", func() bool {
					groups, err := admin.DescribeGroups(t.Context(), name)
					return err == nil && groups[name].State == "Stable" && len(groups[name].Members) == members
				})
				sent := j.Len()
				sendKeys(t, tr, name, numbers(sent, sent+10))
				wantExactly(t, j, numbers(0, sent+10)...)
			}
			sendKeys(t, tr, name, numbers(0, 10))
			stopOld := startOld()
			j.Wait(t, 10)
			wantRefusal(t, harness.MemoryBus(t, open("g.v1", name+"x"), harness.Subscribe(name, j.Handle)), "would handle 10 old records")
			wantRefusal(t, harness.MemoryBus(t, open("g", name), harness.Subscribe(name, j.Handle)), "is not in Config.Groups")

			bus := harness.Start(t, harness.MemoryBus(t, tr, harness.Subscribe(name, j.Handle)))
			traffic(2) // the old release leads
			stopOld()
			traffic(1)
			startOld()
			traffic(2)
			harness.Stop(t, bus)
			traffic(1)
		})
	}
}

func TestTopicThatTheKafkaGroupHasNeverRead(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	read, unread, j := unique(), unique(), new(harness.Journal)
	open := func() *kafka.Transport {
		return closing(t, kafka.New(kafka.Config{Brokers: testenv.Kafka(t), Partitions: 1, Groups: map[string]string{"g.v1": read}}))
	}
	kafkaClient(t, unread)
	sendKeys(t, open(), read, numbers(0, 2))
	sendKeys(t, open(), unread, numbers(2, 5))
	var offsets kadm.Offsets
	offsets.AddOffset(read, 0, 1, -1)
	harness.Must(t, kadm.NewClient(kafkaClient(t, read)).CommitAllOffsets(t.Context(), read, offsets))
	subs := []subscribe.Subscription{harness.Subscribe(read, j.Handle), harness.Subscribe(unread, j.Handle)}
	wantRefusal(t, harness.MemoryBus(t, open(), subs...), "would handle 3 old records")

	moved := harness.Start(t, harness.MemoryBus(t, open(), subs[0]))
	wantExactly(t, j, "1")
	harness.Stop(t, moved)
	harness.Start(t, harness.MemoryBus(t, open(), subs...)) // after the move, it is a new subscription
	wantExactly(t, j, numbers(1, 5)...)
}

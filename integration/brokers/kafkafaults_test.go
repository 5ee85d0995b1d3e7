package brokers

import (
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/kafka"
)

// simulatedKafka returns a simulator, and a transport whose topics have one partition.
func simulatedKafka(t *testing.T) (*kfake.Cluster, adapter) {
	t.Helper()
	cluster := startKafka(t)
	return cluster, closing(t, kafka.New(kafka.Config{Brokers: cluster.ListenAddrs()[0], Partitions: 1, RefreshInterval: refresh}))
}

func kafkaOffset(topic string, at int64, epoch int32) (offsets kadm.Offsets) {
	offsets.Add(kadm.Offset{Topic: topic, At: at, LeaderEpoch: epoch})
	return offsets
}

// waitKafkaCommit waits for the offset of the group "g" in the first partition of "order.placed".
func waitKafkaCommit(t *testing.T, admin *kadm.Client, prefix string, want int64) {
	t.Helper()
	testwait.Eventually(t, fmt.Sprint("the group commits offset ", want), func() bool {
		commits, _ := admin.FetchOffsets(t.Context(), prefix+"g.v1")
		commit, _ := commits.Lookup(prefix+"order.placed", 0)
		return commit.At == want
	})
}

// kafkaGrace outlasts the two seconds for which the transport tolerates a symptom.
const kafkaGrace = 3 * time.Second

func wantNoKafkaAlarm(t *testing.T, bus *cap.Bus) {
	t.Helper()
	time.Sleep(kafkaGrace)
	wantHealthy(t, bus)
}

func wantKafkaStartError(t *testing.T, tr adapter, topic, want string) {
	t.Helper()
	bus := newBus(t, tr, harness.Subscribe(topic, new(harness.Journal).Handle))
	err := bus.Start(t.Context())
	if err == nil {
		harness.Stop(t, bus)
	}
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("Start returned %v, want an error with %q", err, want)
	}
}

// An unclean election leaves the group's offset beyond the log. Some clients commit no epoch.
func TestKafkaContinuesAfterTruncation(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	for _, epoch := range []int32{0, -1} {
		t.Run(fmt.Sprint("epoch ", epoch), func(t *testing.T) {
			t.Parallel()
			cfg, admin := kafkaConfig(t)
			cfg.Partitions = 1
			tr := closing(t, kafka.New(cfg))
			send(t, tr, "order.placed", "0", "1", "2", "3", "4")
			harness.Must(t, admin.CommitAllOffsets(t.Context(), cfg.Prefix+"g.v1", kafkaOffset(cfg.Prefix+"order.placed", 8, epoch)))
			bus, seen := listen(t, tr, "order.placed")
			wantReason(t, bus, "truncated partition 0 of topic "+cfg.Prefix+"order.placed")
			if epoch < 0 { // any record could have been written after the truncation
				seen.WaitFor(t, []string{"0", "1", "2", "3", "4"})
			}
			send(t, tr, "order.placed", "5")
			seen.WaitFor(t, []string{"5"})
			waitKafkaCommit(t, admin, cfg.Prefix, 6)
		})
	}
}

func TestKafkaDeletedTransactionMarkerIsNoLoss(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	cfg, admin := kafkaConfig(t)
	cfg.Partitions = 1
	topic := cfg.Prefix + "order.placed"
	bus, seen := listen(t, closing(t, kafka.New(cfg)), "order.placed")
	client := kafkaClient(t, cfg.Brokers, kgo.TransactionalID(cfg.Prefix))
	for i, end := range []kgo.TransactionEndTry{kgo.TryCommit, kgo.TryAbort} {
		harness.Must(t, client.BeginTransaction())
		harness.Must(t, client.ProduceSync(t.Context(), &kgo.Record{Topic: topic, Value: fmt.Appendf(nil, `"%d"`, i)}).FirstErr())
		harness.Must(t, client.EndTransaction(t.Context(), end))
		afterMarker := int64(2 * (i + 1))
		waitKafkaCommit(t, admin, cfg.Prefix, afterMarker)
		deleted, err := admin.DeleteRecords(t.Context(), kafkaOffset(topic, afterMarker, -1))
		harness.Must(t, errors.Join(err, deleted.Error()))
	}
	wantNoKafkaAlarm(t, bus)
	seen.Exactly(t, []string{"0"})
}

func TestKafkaRetiredTopicIsNoLoss(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	cfg, admin := kafkaConfig(t)
	cfg.Partitions = 1
	tr := closing(t, kafka.New(cfg))
	send(t, tr, "order.placed", "read")
	bus, seen := listen(t, tr, "order.*")
	waitKafkaCommit(t, admin, cfg.Prefix, 1)
	wantNoKafkaAlarm(t, bus)
	_, err := admin.DeleteTopic(t.Context(), cfg.Prefix+"order.placed")
	harness.Must(t, err)
	send(t, tr, "order.paid", "later")
	seen.WaitFor(t, []string{"later"})
	wantNoKafkaAlarm(t, bus)
}

func TestKafkaReportsDeletedBacklog(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	cluster, tr := simulatedKafka(t)
	send(t, tr, "order.placed", "unread")
	declare(t, tr, "g", "order.*")
	time.Sleep(kafkaGrace)
	declare(t, tr, "g", "order.*") // which finds that the backlog has lasted
	harness.Must(t, cluster.DeleteTopic("order.placed"))
	testwait.Eventually(t, "Audit reports the loss", func() bool { return mentions(tr.Audit(t.Context()).Losses, "order.placed was deleted") })
}

func TestKafkaBriefUnknownTopicIsNoLoss(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	cluster, tr := simulatedKafka(t)
	fault := cluster.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Fetch}, Err: kerr.UnknownTopicID, Count: 12})
	send(t, tr, "order.placed", "first")
	bus, seen := listen(t, tr, "order.placed")
	seen.WaitFor(t, []string{"first"})
	if fault.Hits() != 12 {
		t.Errorf("%d fetches failed", fault.Hits())
	}
	wantNoKafkaAlarm(t, bus)
}

// If a producer restarts its sequence numbers, the broker confirms records without storing them.
func TestKafkaStoresWhatFollowsAnUnknownTopic(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	for _, key := range []kmsg.Key{kmsg.Produce, kmsg.Fetch} {
		t.Run(key.Name(), func(t *testing.T) {
			t.Parallel()
			cluster, tr := simulatedKafka(t)
			_, seen := listen(t, tr, "order.placed")
			send(t, tr, "order.placed", "before")
			seen.Wait(t, 1)
			fault := cluster.Fault(kfake.Fault{Keys: []kmsg.Key{key}, Err: kerr.UnknownTopicID, Count: 12})
			if key == kmsg.Fetch {
				testwait.Eventually(t, "the fetches have failed", func() bool { return fault.Hits() == 12 })
			}
			send(t, tr, "order.placed", "after")
			if stored := cluster.PartitionInfo("order.placed", 0).HighWatermark; stored != 2 {
				t.Fatalf("2 records were confirmed, and %d stored", stored)
			}
			seen.WaitFor(t, []string{"after"})
		})
	}
}

func TestKafkaNotesRiskySettings(t *testing.T) {
	t.Parallel()
	cfg, _ := kafkaConfig(t)
	cfg.Partitions, cfg.Replicas = 1, 1
	cfg.TopicConfigs = map[string]string{"min.insync.replicas": "2", "retention.ms": "-1", "max.message.bytes": "2000", "unclean.leader.election.enable": "true"}
	tr := closing(t, kafka.New(cfg))
	declare(t, tr, "g", "order.placed")
	for _, note := range []string{
		"with replication factor 1", "min.insync.replicas=2, which exceeds", "max.message.bytes=2000", "unclean.leader.election.enable=true",
	} {
		testwait.Eventually(t, "Audit notes: "+note, func() bool { return mentions(tr.Audit(t.Context()).Risks, note) })
	}
	if found := tr.Audit(t.Context()); !mentions(found.Settings, "with replication factor 1") {
		t.Errorf("the findings are %+v", found)
	}
}

func TestKafkaSendGivesTheBrokersReason(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	cluster, tr := simulatedKafka(t)
	reasons := []*kerr.Error{kerr.NotEnoughReplicas, kerr.KafkaStorageError, kerr.InvalidTimestamp}
	var msgs []*transport.Message
	var faults []kfake.Fault
	for _, reason := range reasons {
		msgs = append(msgs, newMessage(reason.Message, "refused"))
		faults = append(faults, kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Topic: reason.Message, Err: reason, Count: -1})
	}
	fault := cluster.Fault(faults...)
	for i, err := range tr.Send(t.Context(), msgs) {
		if !errors.Is(err, reasons[i]) || errors.Is(err, transport.ErrRejected) {
			t.Errorf("Send returned %v, want %v", err, reasons[i])
		}
	}
	fault.Remove()
	for _, m := range msgs {
		send(t, tr, m.Topic, "stored")
	}
}

// A broker stores a record with NOT_ENOUGH_REPLICAS_AFTER_APPEND, and refuses further ones for as
// long as the replica is missing. Here that outlasts the retries of the client.
func TestKafkaSendOutlastsBriefFailure(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	for refusals, copies := range map[int]int64{2: 1, 20: 2} {
		cluster, tr := simulatedKafka(t)
		cluster.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Err: kerr.NotEnoughReplicasAfterAppend, Count: 3})
		cluster.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Err: kerr.NotEnoughReplicas, Count: refusals})
		harness.Must(t, tr.Send(t.Context(), []*transport.Message{newMessage("order.placed", "first")})[0])
		if stored := cluster.PartitionInfo("order.placed", 0).HighWatermark; stored != copies {
			t.Errorf("after %d refusals, %d copies are stored, want %d", refusals, stored, copies)
		}
	}
}

// The first address accepts connections and never answers. Each of the transport's clients would
// wait for it for longer than the test does.
func TestKafkaPassesSilentBroker(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	silent, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	harness.Must(t, err)
	defer func() { harness.Must(t, silent.Close()) }()
	tr := closing(t, kafka.New(kafka.Config{
		Brokers: silent.Addr().String() + "," + startKafka(t, kfake.NumBrokers(3)).ListenAddrs()[0], Topic: "all", Partitions: 1,
		Options: []kgo.Opt{kgo.RequestTimeoutOverhead(15 * time.Minute)},
	}))
	harness.Must(t, testwait.Call(t, "Check returns", func() error { return tr.Check(t.Context()) }))
	_, seen := listen(t, tr, "order.placed")
	send(t, tr, "other", "skipped")
	send(t, tr, "order.placed", "wanted")
	seen.WaitFor(t, []string{"wanted"})
}

// The records that a group has read are deleted, and then its offsets are, as when they expire.
func TestKafkaForgottenOffsetIsNoLoss(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	cfg, admin := kafkaConfig(t)
	cfg.Partitions = 1
	tr, topic := closing(t, kafka.New(cfg)), cfg.Prefix+"order.placed"
	send(t, tr, "order.placed", "deleted", "kept")
	harness.Must(t, admin.CommitAllOffsets(t.Context(), cfg.Prefix+"g.v1", kafkaOffset(topic, 2, -1)))
	declare(t, tr, "g", "order.placed")
	deleted, err := admin.DeleteRecords(t.Context(), kafkaOffset(topic, 1, -1))
	harness.Must(t, errors.Join(err, deleted.Error()))
	_, err = admin.DeleteGroup(t.Context(), cfg.Prefix+"g.v1")
	harness.Must(t, err)
	peek(t, tr, "order.placed", 1)
	if losses := tr.Audit(t.Context()).Losses; len(losses) > 0 {
		t.Errorf("Audit reports %q", losses)
	}
}

// Azure Event Hubs refuses snappy.
func TestKafkaSendsUncompressedIfRefused(t *testing.T) {
	t.Parallel()
	for _, refusal := range []*kerr.Error{kerr.UnsupportedForMessageFormat, kerr.UnsupportedCompressionType} {
		cluster, tr := simulatedKafka(t)
		fault := cluster.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Err: refusal, Count: -1, When: func(request kmsg.Request) bool {
			const codecBits = 7
			var batch kmsg.RecordBatch
			return batch.ReadFrom(request.(*kmsg.ProduceRequest).Topics[0].Partitions[0].Records) != nil || batch.Attributes&codecBits != 0
		}})
		for range 2 {
			harness.Must(t, tr.Send(t.Context(), []*transport.Message{newMessage("order.placed", strings.Repeat("x", 1000))})[0])
		}
		if fault.Hits() != 1 {
			t.Errorf("%d compressed batches were sent, want 1", fault.Hits())
		}
	}
}

func TestKafkaStartNamesTheSetting(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	for want, change := range map[string]func(*kafka.Config){
		"group.max.session.timeout.ms": func(c *kafka.Config) { c.SessionTimeout = time.Hour },
		"Config.Replicas":              func(c *kafka.Config) { c.Replicas = 99 },
		"Config.TopicConfigs":          func(c *kafka.Config) { c.TopicConfigs = map[string]string{"retention": "1"} },
	} {
		cfg, _ := kafkaConfig(t)
		roundTrip(t, kafka.New(cfg)) // a new broker has no coordinator yet
		change(&cfg)
		wantKafkaStartError(t, closing(t, kafka.New(cfg)), "order.paid", want)
	}
}

// A controller refuses more than 10,000 metadata records, one for each topic and partition, at once.
func TestKafkaCreatesTopicsInBatches(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	cluster := startKafka(t)
	cluster.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.CreateTopics}, Err: kerr.PolicyViolation, Count: -1, When: func(request kmsg.Request) bool {
		topics := request.(*kmsg.CreateTopicsRequest).Topics
		return len(topics)*int(1+topics[0].NumPartitions) > 10_000
	}})
	declare(t, closing(t, kafka.New(kafka.Config{Brokers: cluster.ListenAddrs()[0]})), "g", numberedTopics(1500)...)
}

func numberedTopics(n int) []string {
	topics := make([]string, n)
	for i := range topics {
		topics[i] = "order." + strconv.Itoa(i)
	}
	return topics
}

func TestKafkaThousandsOfTopics(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	tr, topics := closing(t, kafka.New(kafka.Config{Brokers: startKafka(t).ListenAddrs()[0], Partitions: 1})), numberedTopics(2000)
	msgs := make([]*transport.Message, len(topics))
	for i, topic := range topics {
		msgs[i] = newMessage(topic, topic)
	}
	testwait.Eventually(t, "the messages are sent", func() bool { return errors.Join(tr.Send(t.Context(), msgs)...) == nil })
	bus, seen := listen(t, tr, "order.*")
	seen.WaitFor(t, topics)
	wantHealthy(t, bus)
}

// At this rate, a fetch of the initial size misses its deadline.
func TestKafkaShrinksFetchesAfterTimeout(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	cfg, _ := kafkaConfig(t)
	cfg.Partitions, cfg.Options = 1, []kgo.Opt{kgo.ProducerBatchCompression(kgo.NoCompression())}
	tr := closing(t, kafka.New(cfg))
	for range 20 {
		send(t, tr, "order.placed", strings.Repeat(rand.Text(), 2000))
	}
	link := &network{rate: 400_000}
	cfg.Options = []kgo.Opt{kgo.Dialer(link.dial), kgo.RequestTimeoutOverhead(time.Second)}
	_, seen := listen(t, closing(t, kafka.New(cfg)), "order.placed")
	seen.Wait(t, 20)
}

func TestKafkaReportsBatchThatNeverArrives(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	cfg, _ := kafkaConfig(t)
	cfg.Partitions, cfg.Options = 1, []kgo.Opt{kgo.ProducerBatchCompression(kgo.NoCompression())}
	send(t, closing(t, kafka.New(cfg)), "order.placed", strings.Repeat("x", 900_000))
	link := &network{rate: 200_000}
	cfg.Options = []kgo.Opt{kgo.Dialer(link.dial), kgo.RequestTimeoutOverhead(time.Second)}
	bus, _ := listen(t, closing(t, kafka.New(cfg)), "order.placed")
	wantReason(t, bus, "raise kgo.RequestTimeoutOverhead")
}

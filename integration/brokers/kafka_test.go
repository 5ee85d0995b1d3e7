package brokers

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/integration/internal/kafkatopic"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/kafka"
)

// startKafka runs the simulator, into which a test can inject errors.
func startKafka(t *testing.T, opts ...kfake.Opt) *kfake.Cluster {
	t.Helper()
	testenv.Slow(t)
	cluster, err := kfake.NewCluster(append([]kfake.Opt{kfake.NumBrokers(1)}, opts...)...)
	harness.Must(t, err)
	t.Cleanup(cluster.Close)
	return cluster
}

func kafkaClient(t *testing.T, brokers string, opts ...kgo.Opt) *kgo.Client {
	t.Helper()
	client, err := kgo.NewClient(append(opts, kgo.SeedBrokers(strings.Split(brokers, ",")...), kgo.MetadataMinAge(refresh))...)
	harness.Must(t, err)
	t.Cleanup(client.Close)
	return client
}

// kafkaConfig returns an empty namespace on the shared broker.
func kafkaConfig(t *testing.T) (kafka.Config, *kadm.Client) {
	t.Helper()
	cfg := kafka.Config{Brokers: testenv.Kafka(t), Prefix: uniqueName() + ".", Partitions: 2, RefreshInterval: 2 * refresh, SessionTimeout: lease}
	admin := kadm.NewClient(kafkaClient(t, cfg.Brokers))
	// A new broker creates its offsets topic on the first such request. Until then, Receive reports an outage.
	testwait.Eventually(t, "the broker has a group coordinator", func() bool { return admin.FindGroupCoordinators(t.Context(), cfg.Prefix).Ok() })
	t.Cleanup(func() {
		ctx := context.WithoutCancel(t.Context())
		topics, err := admin.ListTopics(ctx)
		harness.Must(t, err)
		_, err = admin.DeleteTopics(ctx, slices.DeleteFunc(topics.Names(), func(name string) bool { return !strings.HasPrefix(name, cfg.Prefix) })...)
		harness.Must(t, err)
	})
	return cfg, admin
}

// hasManyGroups reports whether t is a conformance case with some forty groups. At the usual
// short intervals, their polls would use more processor time than a busy machine has.
func hasManyGroups(t *testing.T) bool {
	t.Helper()
	return strings.HasPrefix(t.Name(), "TestConformance/") && strings.Contains(t.Name(), "wildcards")
}

func kafkaLayout(name, topic string) layout {
	return layout{name, func(t *testing.T) func(*network) adapter {
		t.Helper()
		cfg, _ := kafkaConfig(t)
		if hasManyGroups(t) {
			cfg.Partitions, cfg.RefreshInterval = 1, 2*time.Second
		}
		return func(n *network) adapter {
			cfg.Topic, cfg.Options = topic, []kgo.Opt{kgo.Dialer(n.dial), kgo.FetchMaxWait(cfg.RefreshInterval / 4)}
			return closing(t, kafka.New(cfg))
		}
	}}
}

func TestKafkaTLSAndSASL(t *testing.T) {
	t.Parallel()
	serverTLS, clientTLS := certificates()
	addr := startKafka(t, kfake.TLS(serverTLS), kfake.EnableSASL(), kfake.Superuser("SCRAM-SHA-256", "app", secret)).ListenAddrs()[0]
	open := func(password string, dial kgo.Opt) adapter {
		login := kgo.SASL(scram.Auth{User: "app", Pass: password}.AsSha256Mechanism())
		return kafka.New(kafka.Config{Brokers: addr, RefreshInterval: refresh, Options: []kgo.Opt{dial, login}})
	}
	roundTrip(t, open(secret, kgo.DialTLSConfig(clientTLS)))
	wantRefusal(t, open(secret, kgo.DialTLS()), "certificate")
	if err := closing(t, open("wrong", kgo.DialTLSConfig(clientTLS))).Check(t.Context()); err == nil || !strings.Contains(err.Error(), "SASL") {
		t.Errorf("Check with a wrong password returned %v", err)
	}
}

func TestKafkaOldVersion(t *testing.T) {
	t.Parallel()
	addr := startKafka(t, kfake.MaxVersions(kversion.V2_3_0())).ListenAddrs()[0]
	wantRefusal(t, kafka.New(kafka.Config{Brokers: addr}), "2.4 or newer")
}

// C089. kcat is built on librdkafka, as .NET CAP is.
func TestKafkaWithKcat(t *testing.T) {
	t.Parallel()
	cfg, _ := kafkaConfig(t)
	cfg.DotNetCAP, cfg.Partitions = true, 7
	tr := closing(t, kafka.New(cfg))
	kcat := func(stdin string, args ...string) string {
		return run(t, stdin, "kcat", append([]string{"-q", "-b", cfg.Brokers, "-t", cfg.Prefix + "order.placed"}, args...)...)
	}
	ours := newMessage("order.placed", "ours")
	ours.Headers[transport.HeaderKey] = "account-7"
	harness.Must(t, tr.Send(t.Context(), []*transport.Message{ours})[0])
	kcat("account-7:garbage\naccount-7:\naccount-7:\"bare\"\n", "-P", "-K:", "-Z")
	kcat(`"cap"`, "-P", "-k", "account-7", "-H", "cap-msg-id=42", "-H", "cap-msg-name=order.placed", "-H", "cap-callback-name")
	lines := strings.Split(strings.TrimSpace(kcat("", "-C", "-c", "5", "-f", `%o %k %s %h\n`)), "\n")
	if !strings.HasPrefix(lines[0], `0 account-7 "ours" `) || !strings.Contains(lines[0], "cap-msg-id="+ours.ID) || !strings.HasPrefix(lines[4], "4 ") {
		t.Errorf("kcat read %q, want ours first and all in one partition", lines)
	}
	if !strings.Contains(lines[0], "cap-msg-name="+cfg.Prefix+"order.placed") {
		t.Errorf("CAP finds no subscription for %q", lines[0])
	}
	first, again := peek(t, tr, "order.placed", 5), peek(t, tr, "order.placed", 5)
	if first[3].ID != again[3].ID || first[3].ID == first[2].ID || first[4].ID != "42" || first[3].Headers[transport.HeaderKey] != "account-7" {
		t.Errorf("received %+v and %+v, then %+v", first[3], first[4], again[3])
	}
	_, seen := listen(t, tr, "order.placed")
	seen.WaitFor(t, []string{"ours", "bare", "cap"})
}

func TestKafkaContinuesAtTheOffsetsOfCAP(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	cfg, admin := kafkaConfig(t)
	cfg.DotNetCAP, cfg.Partitions = true, 1
	send(t, closing(t, kafka.New(cfg)), "order.placed", "handled", "left")
	var offsets kadm.Offsets
	offsets.AddOffset(cfg.Prefix+"order.placed", 0, 1, -1)
	harness.Must(t, admin.CommitAllOffsets(t.Context(), cfg.Prefix+"g.v1", offsets))
	bus, seen := listen(t, closing(t, kafka.New(cfg)), "order.*")
	seen.WaitFor(t, []string{"left"})
	harness.Stop(t, bus)
	seen.Exactly(t, []string{"left"})
	run(t, "later", "kcat", "-q", "-b", cfg.Brokers, "-t", cfg.Prefix+"order.placed", "-P")
	if back := run(t, "", "kcat", "-q", "-b", cfg.Brokers, "-c", "1", "-G", cfg.Prefix+"g.v1", cfg.Prefix+"order.placed"); back != "later\n" {
		t.Errorf("after going back, CAP's client reads %q", back)
	}
}

// C090, C092: a topic appears after the start, and then gets more partitions.
func TestKafkaNewTopicAndPartitions(t *testing.T) {
	t.Parallel()
	cfg, _ := kafkaConfig(t)
	_, seen := listen(t, closing(t, kafka.New(cfg)), "order.*")
	send(t, closing(t, kafka.New(cfg)), "order.placed", "first")
	seen.Wait(t, 1)
	kafkatopic.Grow(t, cfg.Brokers, cfg.Prefix+"order.placed", 6)
	run(t, `"second"`, "kcat", "-P", "-b", cfg.Brokers, "-t", cfg.Prefix+"order.placed", "-p", "5")
	seen.WaitFor(t, []string{"second"})
}

func TestKafkaReportsLoss(t *testing.T) {
	t.Parallel()
	cluster := startKafka(t)
	tr := closing(t, kafka.New(kafka.Config{Brokers: cluster.ListenAddrs()[0], Partitions: 1, RefreshInterval: refresh}))
	declare(t, tr, "g", "order.placed")
	send(t, tr, "order.placed", "deleted", "kept")
	harness.Must(t, cluster.DeleteRecords("order.placed", 0, 1))
	bus, seen := listen(t, tr, "order.placed")
	seen.WaitFor(t, []string{"kept"})
	wantReason(t, bus, "deleted records of topic order.placed")
	wantNote(t, bus, "retention.ms")

	harness.Must(t, cluster.DeleteTopic("order.placed"))
	send(t, tr, "order.placed", "recreated")
	seen.WaitFor(t, []string{"recreated"})
	wantReason(t, bus, "was deleted")
}

func TestKafkaRecreatesTheSharedTopicAndItsPatterns(t *testing.T) {
	t.Parallel()
	cluster := startKafka(t)
	tr := closing(t, kafka.New(kafka.Config{Brokers: cluster.ListenAddrs()[0], Topic: "all", Partitions: 1, RefreshInterval: refresh}))
	_, seen := listen(t, tr, "order.placed")
	send(t, tr, "order.placed", "before")
	seen.Wait(t, 1)
	harness.Must(t, cluster.DeleteTopic("gocap--.all--patterns"))
	harness.Must(t, cluster.DeleteTopic("all"))
	send(t, tr, "other", "skipped")
	send(t, tr, "order.placed", "after")
	seen.WaitFor(t, []string{"after"})
}

// The new pattern gets an offset that the old instance has already read in the deleted topic.
func TestKafkaReadsRecreatedPatternsFromTheStart(t *testing.T) {
	t.Parallel()
	cluster := startKafka(t)
	open := func() adapter {
		return closing(t, kafka.New(kafka.Config{Brokers: cluster.ListenAddrs()[0], Topic: "all", Partitions: 1, RefreshInterval: time.Hour}))
	}
	store := memstore.New(memstore.Config{})
	var seen harness.Journal
	start := func(topic string) *cap.Bus {
		return harness.StartBus(t, store, open(), harness.WithSubscriptions(harness.Subscribe(topic, seen.Handle)))
	}
	old, tr := start("order.placed"), open()
	send(t, tr, "other", "skipped")
	send(t, tr, "order.placed", "before")
	seen.Wait(t, 1)
	harness.Must(t, cluster.DeleteTopic("gocap--.all--patterns"))
	declare(t, tr, "g", "order.paid")
	send(t, tr, "order.paid", "paid")
	send(t, tr, "order.placed", "after")
	seen.WaitFor(t, []string{"after"})
	harness.Stop(t, old)
	start("order.paid")
	seen.WaitFor(t, []string{"paid"})
}

func TestKafkaRejectsOnlyTheBadMessage(t *testing.T) {
	t.Parallel()
	cfg, _ := kafkaConfig(t)
	cfg.Partitions, cfg.TopicConfigs = 1, map[string]string{"max.message.bytes": "2000"}
	cfg.Options = []kgo.Opt{kgo.ProducerBatchCompression(kgo.NoCompression())}
	tr := closing(t, kafka.New(cfg))
	declare(t, tr, "g", "a.b") // Kafka finds no collision among the topics of one request
	errs := tr.Send(t.Context(), []*transport.Message{newMessage("a.b", "1"), newMessage("a.b", strings.Repeat("x", 3000)), newMessage("a_b", "collides"), newMessage("a.b", "2")})
	if errs[0] != nil || !errors.Is(errs[1], transport.ErrRejected) || !errors.Is(errs[2], transport.ErrRejected) || errs[3] != nil {
		t.Errorf("Send returned %v", errs)
	}
	if err := newBus(t, tr).Publish(t.Context(), cap.NoTx, strings.Repeat("x", 250), ""); err == nil || !strings.Contains(err.Error(), "249") {
		t.Errorf("Publish with a long topic returned %v", err)
	}
}

// The broker refuses a whole batch, which the client fills from concurrent calls.
func TestKafkaRejectsNoMessageOfAnotherSend(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	cfg, _ := kafkaConfig(t)
	cfg.Partitions, cfg.TopicConfigs = 1, map[string]string{"max.message.bytes": "2000"}
	cfg.Options = []kgo.Opt{kgo.ProducerBatchCompression(kgo.NoCompression())}
	tr := closing(t, kafka.New(cfg))
	send(t, tr, "order.placed", "first")
	harness.Concurrently(24, 4, func(int) {
		var msgs []*transport.Message
		for i := range 10 {
			msgs = append(msgs, newMessage("order.placed", strings.Repeat("x", i%2*3000)))
		}
		for i, err := range tr.Send(t.Context(), msgs) {
			if errors.Is(err, transport.ErrRejected) != (i%2 == 1) {
				t.Errorf("Send returned %v for %d bytes", err, len(msgs[i].Body))
			}
		}
	})
}

func TestKafkaLeaderChanges(t *testing.T) {
	t.Parallel()
	cluster := startKafka(t, kfake.NumBrokers(3))
	bus, seen := listen(t, closing(t, kafka.New(kafka.Config{Brokers: strings.Join(cluster.ListenAddrs(), ", ")})), "order.placed")
	for round := range 3 {
		ids := harness.PublishRange(t, bus, "order.placed", round*50, round*50+50)
		cluster.ShufflePartitionLeaders()
		seen.WaitFor(t, ids)
	}
}

// A single broker with the default offsets.topic.replication.factor has no coordinator.
func TestKafkaWithoutCoordinator(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	cluster := startKafka(t)
	cluster.ControlKey(kmsg.FindCoordinator.Int16(), func(request kmsg.Request) (kmsg.Response, error, bool) {
		cluster.KeepControl()
		response := request.ResponseKind().(*kmsg.FindCoordinatorResponse)
		response.Coordinators = []kmsg.FindCoordinatorResponseCoordinator{{Key: "g.v1", ErrorCode: kerr.CoordinatorNotAvailable.Code}}
		return response, nil, true
	})
	bus, _ := listen(t, closing(t, kafka.New(kafka.Config{Brokers: cluster.ListenAddrs()[0], Options: []kgo.Opt{kgo.RequestRetries(1)}})), "order.placed")
	wantReason(t, bus, "coordinator")
}

func TestKafkaPrefixesHaveSeparateGroups(t *testing.T) {
	t.Parallel()
	outer, _ := kafkaConfig(t)
	inner := outer
	inner.Prefix += "eu."
	send(t, closing(t, kafka.New(inner)), "order.placed", "inner")
	bus, seen := listen(t, closing(t, kafka.New(outer)), "#")
	seen.Wait(t, 1)
	harness.Stop(t, bus)
	_, seen = listen(t, closing(t, kafka.New(inner)), "order.placed")
	seen.WaitFor(t, []string{"inner"})
}

func TestKafkaKeepsTheUsersOffsetAdjustment(t *testing.T) {
	t.Parallel()
	cfg := kafka.Config{Brokers: startKafka(t).ListenAddrs()[0], Partitions: 1}
	cfg.Options = []kgo.Opt{kgo.AdjustFetchOffsetsFn(func(context.Context, map[string]map[int32]kgo.Offset) (map[string]map[int32]kgo.Offset, error) {
		return map[string]map[int32]kgo.Offset{"order.placed": {0: kgo.NewOffset().At(1)}}, nil
	})}
	tr := closing(t, kafka.New(cfg))
	send(t, tr, "order.placed", "skipped", "wanted")
	if got := string(peek(t, tr, "order.placed", 1)[0].Body); got != `"wanted"` {
		t.Errorf("the first message is %s", got)
	}
}

func TestKafkaAcceptsOptions(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	for name, option := range map[string]kgo.Opt{
		"large batches":   kgo.ProducerBatchMaxBytes(5 << 20),
		"start at a time": kgo.ConsumeResetOffset(kgo.NewOffset().AfterMilli(time.Now().Add(-time.Hour).UnixMilli())),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			tr := closing(t, kafka.New(kafka.Config{Brokers: startKafka(t).ListenAddrs()[0], Options: []kgo.Opt{option}}))
			send(t, tr, "order.placed", "first")
			peek(t, tr, "order.placed", 1)
			if losses := tr.Audit(t.Context()).Losses; len(losses) > 0 {
				t.Errorf("Audit reports %q", losses)
			}
		})
	}
}

// singleUseHook is like franz-go's kprom, which registers its metrics for each client.
type singleUseHook struct {
	used    atomic.Bool
	written atomic.Int64
}

func (h *singleUseHook) OnNewClient(*kgo.Client) {
	if h.used.Swap(true) {
		panic("duplicate metrics collector registration attempted")
	}
}

func (h *singleUseHook) OnProduceBatchWritten(_ kgo.BrokerMetadata, _ string, _ int32, m kgo.ProduceBatchMetrics) {
	h.written.Add(int64(m.NumRecords))
}

// A publisher has several clients, and a hook must not notice that.
func TestKafkaPublishesWithSingleUseHook(t *testing.T) {
	t.Parallel()
	cluster, hook := startKafka(t), new(singleUseHook)
	tr := closing(t, kafka.New(kafka.Config{Brokers: cluster.ListenAddrs()[0], Partitions: 1, RefreshInterval: refresh, Options: []kgo.Opt{kgo.WithHooks(hook)}}))
	for range 3 {
		send(t, tr, "order.placed", "sent")
		harness.Must(t, errors.Join(tr.Send(t.Context(), kafkaRun("k"))...))
		if stored := cluster.PartitionInfo("order.placed", 0).HighWatermark; stored != 1+kafkaRunLength {
			t.Fatalf("%d records are stored", stored)
		}
		harness.Must(t, cluster.DeleteTopic("order.placed"))
	}
	testwait.Eventually(t, "the hook has seen every record", func() bool { return hook.written.Load() == 3*(1+kafkaRunLength) })
}

package adopting

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/integration/internal/kafkatopic"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/cutover"
	"github.com/capbus/gocap/transport/kafka"
	"github.com/capbus/gocap/transport/memqueue"
)

// runUntilStopped runs f until stop is called or the test ends.
func runUntilStopped(t *testing.T, f func(context.Context)) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { f(ctx) })
	stop = func() { cancel(); running.Wait() }
	t.Cleanup(stop)
	return stop
}

func awaitMembers(t *testing.T, admin *kadm.Client, group string, n int) {
	t.Helper()
	testwait.Eventually(t, "the group has its number of members", func() bool {
		groups, err := admin.DescribeGroups(t.Context(), group)
		return err == nil && (n == 0 || groups[group].State == "Stable") && len(groups[group].Members) == n
	})
}

func joinKafkaGroup(t *testing.T, name string, opts ...kgo.Opt) *kafka.Transport {
	t.Helper()
	return closing(t, kafka.New(kafka.Config{
		Brokers: testenv.Kafka(t), Partitions: 2, Groups: map[string]string{"g.v1": name}, RefreshInterval: 200 * time.Millisecond, Options: opts,
	}))
}

func TestSequentialSourceDoesNotShareItsKafkaGroup(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	name, brokers := unique(), strings.Split(testenv.Kafka(t), ",")
	admin, tr := kadm.NewClient(kafkaClient(t, name)), joinKafkaGroup(t, name)
	var byOld, byNew harness.Journal
	var waiting atomic.Int32
	startOld := func() (stop func()) {
		return runUntilStopped(t, func(ctx context.Context) { _ = readWithKafkaGo(ctx, brokers, name, &byOld) })
	}
	startNew := func(clientID string) {
		tr := joinKafkaGroup(t, name, kgo.ClientID(clientID), kgo.Balancers(kgo.StickyBalancer()))
		src := transport.Source{Group: "g.v1", Topics: []string{name}, Window: 10, Ordered: true, Sequential: true, Waiting: func(string) func() {
			waiting.Add(1)
			return func() { waiting.Add(-1) }
		}}
		runUntilStopped(t, func(ctx context.Context) {
			for ctx.Err() == nil {
				_ = tr.Receive(ctx, src, func(_ context.Context, batch []transport.Delivery) {
					for _, d := range batch {
						_ = d.Ack()
						byNew.Add(unquoted(d.Message().Body))
					}
				})
			}
		})
	}
	sendKeys(t, tr, name, numbers(0, 10))
	stopOld := startOld()
	byOld.Wait(t, 10)
	groups, err := admin.DescribeGroups(t.Context(), name)
	harness.Must(t, err)
	startNew(groups[name].Members[0].ClientID)
	testwait.Eventually(t, "the new instance waits", func() bool { return waiting.Load() == 1 })
	sendKeys(t, tr, name, numbers(10, 20))
	wantExactly(t, &byOld, numbers(0, 20)...)

	stopOld()
	sendKeys(t, tr, name, numbers(20, 30))
	wantExactly(t, &byNew, numbers(20, 30)...)
	startNew("another")
	awaitMembers(t, admin, name, 2)

	startOld()
	testwait.Eventually(t, "both new instances wait", func() bool { return waiting.Load() == 2 })
	awaitMembers(t, admin, name, 1)
}

func TestKafkaDeliveriesNameTheirPartitionThroughACutover(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	name, j := unique(), new(harness.Journal)
	client := kafkaClient(t, name, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	tr := cutover.New(cutover.Config{SendTo: joinKafkaGroup(t, name), AlsoReceive: memqueue.New(memqueue.Config{})})
	src := transport.Source{Group: "g.v1", Topics: []string{name}, Window: 10, Ordered: true, Sequential: true}
	testwait.Eventually(t, "the group is declared", func() bool { return tr.Declare(t.Context(), src) == nil }) // a new broker has no coordinator yet
	harness.Must(t, client.ProduceSync(t.Context(), &kgo.Record{Topic: name, Value: []byte("a")}, &kgo.Record{Topic: name, Partition: 1, Value: []byte("b")}).FirstErr())
	runUntilStopped(t, func(ctx context.Context) {
		_ = tr.Receive(ctx, src, func(_ context.Context, batch []transport.Delivery) {
			for _, d := range batch {
				j.Add(string(d.Message().Body) + " " + d.(transport.PartitionedDelivery).Partition())
			}
		})
	})
	wantExactly(t, j, "a "+name+"/0", "b "+name+"/1")
}

// The old release has started at the end of the topic, as sarama does, and has never committed.
func TestWarningsOfAJoinedKafkaGroup(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	name := unique()
	admin := kadm.NewClient(kafkaClient(t, name))
	sendKeys(t, joinKafkaGroup(t, name), name, numbers(0, 7))
	old := kafkaClient(t, name, kgo.ConsumerGroup(name), kgo.ConsumeTopics(name), kgo.DisableAutoCommit())
	awaitMembers(t, admin, name, 1)
	old.LeaveGroup()
	awaitMembers(t, admin, name, 0)

	bus, j := harness.Listen(t, joinKafkaGroup(t, name), name)
	j.Wait(t, 7)
	harness.WantNote(t, bus, "handles 7 old records")
	harness.Stop(t, bus)

	for kind, option := range map[string]subscribe.Option{"ordered": subscribe.Ordered(), "unordered": subscribe.Unordered()} {
		tr := joinKafkaGroup(t, name)
		sendKeys(t, tr, name, numbers(7, 9))
		bus, j = harness.Listen(t, tr, name, option)
		j.Wait(t, 2)
		if risks := tr.Audit(t.Context()).Risks; harness.Mentions(risks, "Config.Groups") {
			t.Errorf("an %s group with offsets has the risks %q", kind, risks)
		}
		harness.Stop(t, bus)
	}
}

// The old client uses the group protocol of Kafka 4 if the broker has it.
func TestKafkaTopicThatAJoinedGroupNoLongerReadsIsReported(t *testing.T) {
	t.Parallel()
	b := plainKafka(t)
	admin := kadm.NewClient(kafkaClient(t, b.name))
	var offsets kadm.Offsets
	offsets.AddOffset(b.name, 0, 0, -1)
	testwait.Eventually(t, "the old release has committed", func() bool {
		return admin.CommitAllOffsets(t.Context(), b.name, offsets) == nil
	})
	for _, c := range []struct {
		common, subscribed string
		warns              bool
	}{{"", b.name + ".created", true}, {b.name, "created", false}, {"", b.name, false}} {
		tr := closing(t, kafka.New(kafka.Config{Brokers: b.address, Topic: c.common, Groups: map[string]string{"g.v1": b.name}}))
		harness.Must(t, tr.Declare(t.Context(), transport.Source{Group: "g.v1", Topics: []string{c.subscribed}}))
		if risks := tr.Audit(t.Context()).Risks; harness.Mentions(risks, "set kafka.Config.Topic") != c.warns {
			t.Errorf("%+v: the risks are %q", c, risks)
		}
	}
}

func TestSequentialGroupWaitsForAMemberOnTheNewProtocol(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	name := unique()
	kafkatopic.Create(t, testenv.Kafka(t), name, 1)
	var joined atomic.Bool
	old := kafkaClient(t, name, kgo.ServerSideBalancer(), kgo.ConsumerGroup(name), kgo.ConsumeTopics(name),
		kgo.OnPartitionsAssigned(func(context.Context, *kgo.Client, map[string][]int32) { joined.Store(true) }))
	testwait.Eventually(t, "the old client has joined", joined.Load)
	tr := joinKafkaGroup(t, name)
	bus, j := harness.Listen(t, tr, name, subscribe.Sequential("all"))
	harness.WantNote(t, bus, "has members of another program")
	old.LeaveGroup()
	sendKeys(t, tr, name, numbers(0, 3))
	wantExactly(t, j, numbers(0, 3)...)
}

func TestKafkaGroupOnTheNewProtocolKeepsItsOffsets(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	for state, running := range map[string]bool{"running": true, "stopped": false} {
		t.Run(state, func(t *testing.T) {
			t.Parallel()
			name := unique()
			tr := joinKafkaGroup(t, name)
			sendKeys(t, tr, name, numbers(0, 10))
			old := kafkaClient(t, name, kgo.ServerSideBalancer(), kgo.ConsumerGroup(name), kgo.ConsumeTopics(name), kgo.DisableAutoCommit())
			ctx, cancel := context.WithTimeout(t.Context(), testwait.Timeout)
			defer cancel()
			for read := 0; read < 10; read += old.PollFetches(ctx).NumRecords() {
				harness.Must(t, ctx.Err())
			}
			wantRefusal(t, harness.MemoryBus(t, joinKafkaGroup(t, name), harness.Subscribe(name, new(harness.Journal).Handle)), "lacks offsets")
			harness.Must(t, old.CommitUncommittedOffsets(t.Context()))
			if !running {
				old.LeaveGroup()
			}
			_, j := harness.Listen(t, tr, name)
			sendKeys(t, tr, name, numbers(10, 20))
			j.Wait(t, 1) // beside the old member, from one of the two partitions
			old.LeaveGroup()
			wantExactly(t, j, numbers(10, 20)...)
		})
	}
}

func TestOldKafkaMembersWithTheSameClientIDAreNotOurs(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	name := unique()
	id := kgo.ClientID("kitchen")
	admin := kadm.NewClient(kafkaClient(t, name))
	sendKeys(t, joinKafkaGroup(t, name), name, numbers(0, 40))
	old := kafkaClient(t, name, id, kgo.ConsumerGroup(name), kgo.ConsumeTopics(name), kgo.Balancers(kgo.RangeBalancer()), kgo.DisableAutoCommit())
	awaitMembers(t, admin, name, 1)
	wantRefusal(t, harness.MemoryBus(t, joinKafkaGroup(t, name, id), harness.Subscribe(name, new(harness.Journal).Handle)), "would handle 40 old records")
	old.LeaveGroup()
	awaitMembers(t, admin, name, 0)

	// A member of ours that has not committed yet does not stop the next instance.
	src := transport.Source{Group: "g.v1", Topics: []string{name}, Window: 10}
	first := joinKafkaGroup(t, name, id)
	runUntilStopped(t, func(ctx context.Context) { _ = first.Receive(ctx, src, func(context.Context, []transport.Delivery) {}) })
	awaitMembers(t, admin, name, 1)
	harness.Must(t, joinKafkaGroup(t, name, id).Declare(t.Context(), src))
}

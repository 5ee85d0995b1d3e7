package brokers

import (
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/integration/internal/kafkatopic"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/kafka"
)

// stoppedService has handled 20 messages, and has stopped. Its inbox no longer has their ids.
type stoppedService struct {
	cfg   kafka.Config
	admin *kadm.Client
	store *memstore.Store
	seen  harness.Journal
	first []string
}

func newStoppedService(t *testing.T, opts ...kgo.Opt) *stoppedService {
	t.Helper()
	testenv.Slow(t)
	s := &stoppedService{store: newStore()}
	s.cfg, s.admin = kafkaConfig(t)
	s.cfg.Options = opts
	s.cfg.Partitions = 1 // so a message is handled only after all earlier ones have arrived
	bus := s.start(t)
	s.first = harness.PublishRange(t, bus, "order.placed", 0, 20)
	s.seen.WaitFor(t, s.first)
	s.stopAndForget(t, bus)
	return s
}

func (s *stoppedService) stopAndForget(t *testing.T, bus *cap.Bus) {
	t.Helper()
	op, err := bus.Operator()
	harness.Must(t, err)
	harness.Stop(t, bus)
	deleted, err := op.DeleteMatching(t.Context(), operator.Filter{Box: operator.Received, States: []operator.State{operator.Succeeded}}, operator.Bulk{})
	if err != nil || deleted.Done != len(s.first) {
		t.Fatalf("deleting the inbox returned %+v, %v", deleted, err)
	}
}

func (s *stoppedService) start(t *testing.T, change ...func(*cap.Options)) *cap.Bus {
	t.Helper()
	change = append(change, harness.WithSubscriptions(harness.Subscribe("order.placed", s.seen.Handle)))
	return harness.StartBus(t, s.store, closing(t, kafka.New(s.cfg)), change...)
}

func (s *stoppedService) group() string { return s.cfg.Prefix + "g.v1" }

// expireOffsets does what Kafka does after offsets.retention.minutes.
func (s *stoppedService) expireOffsets(t *testing.T) {
	t.Helper()
	testwait.Eventually(t, "the group is deleted", func() bool {
		_, err := s.admin.DeleteGroup(t.Context(), s.group())
		return err == nil
	})
}

// wantEffects publishes one more message, and checks all effects after it.
func (s *stoppedService) wantEffects(t *testing.T, bus *cap.Bus, want []string) {
	t.Helper()
	last := harness.PublishRange(t, bus, "order.placed", 100, 101)
	s.seen.WaitFor(t, last)
	s.seen.Wait(t, len(want)+1)
	harness.Stop(t, bus)
	s.seen.Exactly(t, append(last, want...))
}

func TestKafkaGroupResumesAfterItsOffsetsHaveExpired(t *testing.T) {
	t.Parallel()
	s := newStoppedService(t)
	s.expireOffsets(t)
	harness.Stop(t, s.start(t)) // a run without messages keeps the position
	s.expireOffsets(t)
	send(t, closing(t, kafka.New(s.cfg)), "order.placed", "meanwhile")
	bus := s.start(t)
	wantHealthy(t, bus)
	s.wantEffects(t, bus, append(s.first, "meanwhile"))
}

// withoutTopicIDs limits a client to the requests of Kafka 2.7, whose answers have no topic ids.
func withoutTopicIDs() kgo.Opt { return kgo.MaxVersions(kversion.V2_7_0()) }

// produceAt writes messages with a time of the producer's choice.
func produceAt(t *testing.T, cfg kafka.Config, at time.Time, texts ...string) {
	t.Helper()
	client := kafkaClient(t, cfg.Brokers)
	for _, text := range texts {
		record := &kgo.Record{Topic: cfg.Prefix + "order.placed", Value: fmt.Appendf(nil, "%q", text), Timestamp: at}
		harness.Must(t, client.ProduceSync(t.Context(), record).FirstErr())
	}
}

func TestKafkaGroupResumesWithoutTopicIDs(t *testing.T) {
	t.Parallel()
	for _, trimmed := range []int64{0, 5} {
		t.Run(fmt.Sprint(trimmed, " records are deleted"), func(t *testing.T) {
			t.Parallel()
			s := newStoppedService(t, withoutTopicIDs())
			s.expireOffsets(t)
			deleted, err := s.admin.DeleteRecords(t.Context(), kafkaOffset(s.cfg.Prefix+"order.placed", trimmed, -1))
			harness.Must(t, errors.Join(err, deleted.Error()))
			produceAt(t, s.cfg, time.Now().Add(-time.Hour), "backdated")
			bus := s.start(t)
			wantHealthy(t, bus)
			s.wantEffects(t, bus, append(s.first, "backdated"))
		})
	}
}

func TestKafkaGroupResumesAfterItsTopicHasGotAnID(t *testing.T) {
	t.Parallel()
	s := newStoppedService(t, withoutTopicIDs())
	s.expireOffsets(t)
	s.cfg.Options = nil
	bus := s.start(t)
	wantHealthy(t, bus)
	s.wantEffects(t, bus, s.first)
}

// The new topic is longer than the recorded offset, and its records are older than the record.
func TestKafkaGroupSkipsNothingInANewTopicWithoutAnID(t *testing.T) {
	t.Parallel()
	s := newStoppedService(t, withoutTopicIDs())
	s.expireOffsets(t)
	kafkatopic.Delete(t, s.cfg.Brokers, s.cfg.Prefix+"order.placed")
	kafkatopic.Create(t, s.cfg.Brokers, s.cfg.Prefix+"order.placed", 1)
	var later []string
	for i := range 30 {
		later = append(later, fmt.Sprint("later ", i))
	}
	produceAt(t, s.cfg, time.Now().Add(-time.Hour), later...)
	s.wantEffects(t, s.start(t), append(later, s.first...))
}

// A commit without an epoch that is beyond the log is a truncation that Kafka cannot locate.
func TestKafkaGroupRepeatsNothingAfterAnUnlocatedTruncation(t *testing.T) {
	t.Parallel()
	for name, opts := range map[string][]kgo.Opt{"with topic ids": nil, "without topic ids": {withoutTopicIDs()}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newStoppedService(t, opts...)
			beyond := kafkaOffset(s.cfg.Prefix+"order.placed", 30, -1)
			testwait.Eventually(t, "the offset is committed", func() bool { return s.admin.CommitAllOffsets(t.Context(), s.group(), beyond) == nil })
			produceAt(t, s.cfg, time.Now(), "since")
			bus := s.start(t, func(o *cap.Options) { o.SucceedMessageExpiredAfter = time.Millisecond }) // the forgotten ids have expired
			wantReason(t, bus, "truncated partition 0")
			s.wantEffects(t, bus, append(s.first, "since"))
		})
	}
}

func TestKafkaGroupObeysAResetOfItsOffsets(t *testing.T) {
	t.Parallel()
	s := newStoppedService(t)
	earliest := kadm.Offsets{}
	earliest.AddOffset(s.cfg.Prefix+"order.placed", 0, 0, -1)
	testwait.Eventually(t, "the offsets are reset", func() bool { return s.admin.CommitAllOffsets(t.Context(), s.group(), earliest) == nil })
	s.wantEffects(t, s.start(t), append(s.first, s.first...))
}

func TestKafkaGroupSkipsNothingInANewTopicOfTheSameName(t *testing.T) {
	t.Parallel()
	s := newStoppedService(t)
	s.expireOffsets(t)
	kafkatopic.Delete(t, s.cfg.Brokers, s.cfg.Prefix+"order.placed")
	publisher := harness.Start(t, newBus(t, closing(t, kafka.New(s.cfg))))
	later := harness.PublishRange(t, publisher, "order.placed", 20, 50)
	waitSent(t, publisher)
	ends, err := s.admin.ListEndOffsets(t.Context(), s.cfg.Prefix+"order.placed")
	if end, _ := ends.Lookup(s.cfg.Prefix+"order.placed", 0); err != nil || end.Offset != int64(len(later)) {
		t.Fatalf("the new topic ends at %+v, %v", end, err)
	}
	s.wantEffects(t, s.start(t), append(later, s.first...))
}

func TestKafkaGroupKeepsThePositionOfATopicThatItsFirstInstanceLacks(t *testing.T) {
	t.Parallel()
	s := newStoppedService(t)
	s.expireOffsets(t)
	other := harness.Subscribe("order.paid", s.seen.Handle)
	harness.Stop(t, harness.StartBus(t, s.store, closing(t, kafka.New(s.cfg)), harness.WithSubscriptions(other)))
	s.wantEffects(t, s.start(t), s.first)
}

func TestKafkaPositionIsRecordedAfterTheLogEndWasUnknown(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	cluster := startKafka(t)
	var silent atomic.Bool
	var unanswered atomic.Int32
	cluster.ControlKey(kmsg.ListOffsets.Int16(), func(request kmsg.Request) (kmsg.Response, error, bool) {
		cluster.KeepControl()
		if !silent.Load() {
			return nil, nil, false
		}
		unanswered.Add(1)
		return request.ResponseKind(), nil, true
	})
	s := &stoppedService{store: newStore(), cfg: kafka.Config{Brokers: cluster.ListenAddrs()[0], Partitions: 1, RefreshInterval: refresh}}
	s.admin = kadm.NewClient(kafkaClient(t, s.cfg.Brokers))
	bus := s.start(t)
	s.first = harness.PublishRange(t, bus, "order.placed", 0, 1)
	s.seen.WaitFor(t, s.first)

	silent.Store(true)
	s.first = append(s.first, harness.PublishRange(t, bus, "order.placed", 1, 20)...)
	testwait.Eventually(t, "all records are committed", func() bool {
		commits, err := s.admin.FetchOffsets(t.Context(), s.group())
		return err == nil && commits["order.placed"][0].At == 20
	})
	unanswered.Store(0)
	testwait.Eventually(t, "several checks have had no answer", func() bool { return unanswered.Load() > 10 })
	silent.Store(false)
	s.seen.WaitFor(t, s.first)
	s.stopAndForget(t, bus)
	s.expireOffsets(t)
	s.wantEffects(t, s.start(t), s.first)
}

// The positions belong to the consumer group, so a mistyped name neither replaces nor inherits them.
func TestKafkaPositionOutlastsARunUnderAnotherConsumerGroup(t *testing.T) {
	t.Parallel()
	s := newStoppedService(t)
	s.expireOffsets(t)
	mistyped := s.cfg
	mistyped.Groups = map[string]string{"g.v1": s.group() + "x"}
	tr := closing(t, kafka.New(mistyped))
	place := tr.(transport.Locator).Locate("g.v1")
	if own := closing(t, kafka.New(s.cfg)); place == own.(transport.Locator).Locate("g.v1") {
		t.Errorf("both consumer groups are located at %q", place)
	}
	bus := harness.NewBus(t, s.store, tr, harness.WithSubscriptions(harness.Subscribe("order.placed", s.seen.Handle)))
	if err := bus.Start(t.Context()); err == nil {
		t.Fatal("the bus has started with a consumer group that does not exist")
	}
	s.wantEffects(t, s.start(t), s.first)
}

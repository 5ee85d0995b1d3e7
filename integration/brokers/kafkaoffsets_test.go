package brokers

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage/memstore"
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

func newStoppedService(t *testing.T) *stoppedService {
	t.Helper()
	testenv.Slow(t)
	s := &stoppedService{store: newStore()}
	s.cfg, s.admin = kafkaConfig(t)
	s.cfg.Partitions = 1 // so a message is handled only after all earlier ones have arrived
	bus := s.start(t)
	s.first = harness.PublishRange(t, bus, "order.placed", 0, 20)
	s.seen.WaitFor(t, s.first)
	op, err := bus.Operator()
	harness.Must(t, err)
	harness.Stop(t, bus)
	deleted, err := op.DeleteMatching(t.Context(), operator.Filter{Box: operator.Received, States: []operator.State{operator.Succeeded}}, operator.Bulk{})
	if err != nil || deleted.Done != len(s.first) {
		t.Fatalf("deleting the inbox returned %+v, %v", deleted, err)
	}
	return s
}

func (s *stoppedService) start(t *testing.T) *cap.Bus {
	t.Helper()
	return harness.StartBus(t, s.store, closing(t, kafka.New(s.cfg)), harness.WithSubscriptions(harness.Subscribe("order.placed", s.seen.Handle)))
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
	_, err := s.admin.DeleteTopic(t.Context(), s.cfg.Prefix+"order.placed")
	harness.Must(t, err)
	publisher := harness.Start(t, newBus(t, closing(t, kafka.New(s.cfg))))
	later := harness.PublishRange(t, publisher, "order.placed", 20, 50)
	waitSent(t, publisher)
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

package brokers

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/integration/internal/kafkatopic"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/kafka"
)

// fixedNote has one value, and drops what is written.
type fixedNote []byte

func (n fixedNote) Read(context.Context) ([]byte, error) { return n, nil }
func (fixedNote) Write(context.Context, []byte) error    { return nil }

// A mirror or a stream processor writes records with the time of their event. The inbox still has the ids of
// all that the group has read, so nothing needs to be skipped.
func TestKafkaGroupSkipsNoBackdatedRecordAfterATruncation(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	for name, commit := range map[string]int64{"the commit is the recorded position": 20, "the commit is after it": 30} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := &stoppedService{store: newStore()}
			s.cfg, s.admin = kafkaConfig(t)
			s.cfg.Partitions = 1
			topic := s.cfg.Prefix + "order.placed"
			created, err := s.admin.CreateTopic(t.Context(), 1, 1, kafkatopic.Flushed(), topic)
			harness.Must(t, err)
			want := strings.Fields("a b c d e f g h i j")
			produceAt(t, s.cfg, time.Now().Add(-2*time.Hour), want...)
			bus := s.start(t)
			s.seen.WaitFor(t, want)
			harness.Stop(t, bus)

			// The group is made to have read further, which the log has then lost.
			position := fmt.Sprintf(`{%q:{"id":"%x","commits":{"0":{"offset":20,"epoch":-1,"seen":%d}}}}`, topic, created.ID[:], time.Now().UnixMilli())
			testwait.Eventually(t, "the offset is committed", func() bool {
				return s.admin.CommitAllOffsets(t.Context(), s.group(), kafkaOffset(topic, commit, -1)) == nil
			})
			for i := range commit - 15 {
				want = append(want, fmt.Sprint("backdated ", i))
				produceAt(t, s.cfg, time.Now().Add(-time.Hour), want[len(want)-1])
			}
			tr := closing(t, withPositions{kafka.New(s.cfg), fixedNote(position)})
			bus = harness.StartBus(t, s.store, tr, harness.WithSubscriptions(harness.Subscribe("order.placed", s.seen.Handle)))
			wantReason(t, bus, "truncated partition 0")
			s.wantEffects(t, bus, want)
		})
	}
}

// withPositions replaces the positions that a bus has recorded.
type withPositions struct {
	*kafka.Transport

	positions transport.Note
}

func (w withPositions) ForVersion(version string) transport.Transport {
	return withPositions{w.Transport.ForVersion(version).(*kafka.Transport), w.positions}
}

func (w withPositions) Receive(ctx context.Context, src transport.Source, deliver func(context.Context, []transport.Delivery)) error {
	src.Positions = w.positions
	return w.Transport.Receive(ctx, src, deliver)
}

// The group had read eight records an hour ago. The log has kept two of them, which are a day old.
func TestKafkaResumesByTimeWhenItsRecordedPositionIsTruncated(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	recorded := time.Now().Add(-time.Hour)
	for name, since := range map[string][]time.Time{
		"nothing is written since":    nil,
		"records are written since":   {time.Now(), time.Now()},
		"a retry has an early time":   {recorded.Add(-time.Minute), time.Now()},
		"a later one has a past time": {time.Now(), recorded.Add(-24 * time.Hour)},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cfg, admin := kafkaConfig(t)
			topic := cfg.Prefix + "order.placed"
			created, err := admin.CreateTopic(t.Context(), 1, 1, kafkatopic.Flushed(), topic)
			harness.Must(t, err)
			produceAt(t, cfg, recorded.Add(-24*time.Hour), "read", "read too")
			var want []string
			for i, at := range since {
				want = append(want, fmt.Sprint(i))
				produceAt(t, cfg, at, want[i])
			}
			harness.Must(t, admin.CommitAllOffsets(t.Context(), cfg.Prefix+"g.v1", kafkaOffset(topic, 8, -1)))
			src := transport.Source{Group: "g.v1", Topics: []string{"order.placed"}, Window: 10}
			src.Positions = fixedNote(fmt.Sprintf(`{%q:{"id":"%x","commits":{"0":{"offset":8,"epoch":-1,"seen":%d}}}}`, topic, created.ID[:], recorded.UnixMilli()))

			tr := closing(t, kafka.New(cfg))
			var seen harness.Journal
			ctx, cancel := context.WithCancel(t.Context())
			var receiving sync.WaitGroup
			defer receiving.Wait()
			defer cancel()
			receiving.Go(func() {
				err := tr.Receive(ctx, src, func(ctx context.Context, batch []transport.Delivery) {
					for _, d := range batch {
						seen.Add(strings.Trim(string(d.Message().Body), `"`))
						if err := d.Ack(); err != nil && ctx.Err() == nil {
							t.Error(err)
						}
					}
				})
				if err != nil {
					t.Error(err)
				}
			})
			// A commit that stayed beyond the log would skip records once the log has grown.
			waitKafkaCommit(t, admin, cfg.Prefix, int64(2+len(want)))
			if got := seen.Entries(); !slices.Equal(got, want) {
				t.Errorf("the group has received %q, want %q", got, want)
			}
		})
	}
}

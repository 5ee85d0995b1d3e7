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
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/kafka"
)

// fixedNote has one value, and drops what is written.
type fixedNote []byte

func (n fixedNote) Read(context.Context) ([]byte, error) { return n, nil }
func (fixedNote) Write(context.Context, []byte) error    { return nil }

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
			created, err := admin.CreateTopic(t.Context(), 1, 1, nil, topic)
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

package brokers

import (
	"context"
	"errors"
	"strconv"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

// Without an inbox, all messages that have copied one id are handled under that id.
func TestDerivedIDsWithBrokerRetryAndCopiedHeaders(t *testing.T) {
	t.Parallel()
	s, store, seen := rabbitSplitter(t), newStore(), new(harness.Journal)
	bus := harness.StartBus(t, store, nil, s.options, func(o *cap.Options) { o.OptionalTopics = []string{"out"} },
		harness.WithSubscriptions(harness.Subscribe(itemTopic, func(ctx context.Context, item string) error {
			err := cap.Publish(ctx, cap.NoTx, "out", item, cap.WithDerivedID(""))
			if info, _ := cap.InfoFromContext(ctx); err != nil || info.Attempt < 3 {
				return errors.Join(err, errors.New("failure"))
			}
			return seen.Handle(ctx, item)
		}, subscribe.BrokerRetry(5, 50*time.Millisecond))))
	harness.Must(t, bus.Publish(t.Context(), cap.NoTx, itemTopic, "own"))
	for _, item := range []string{"a", "b", "c"} {
		s.put(map[string]string{transport.HeaderID: "order", transport.HeaderTopic: "order.placed", transport.HeaderSentTime: "2026-01-02T03:04:05Z"},
			[]byte(strconv.Quote(item)))
	}
	seen.WaitFor(t, []string{"own", "a", "b", "c"})
	var published []string
	for _, rec := range store.Records(storage.Outbox) {
		if rec.Topic == "out" {
			published = append(published, string(rec.Body))
		}
	}
	harness.SameElements(t, published, []string{`"own"`, `"a"`, `"b"`, `"c"`})
}

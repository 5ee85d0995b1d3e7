package delivery

import (
	"context"
	"errors"
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

func TestRepliesAndBroadcastsReachThreeInstances(t *testing.T) {
	t.Parallel()
	harness.EachDatabase(t, func(t *testing.T, kind string) {
		t.Helper()
		store, queue := harness.OpenAnyStore(t, kind, harness.NewDSN(t, kind), 8), memqueue.New(memqueue.Config{})
		var caches [3]harness.Journal
		var buses []*cap.Bus
		for i := range caches {
			buses = append(buses, harness.StartBus(t, store, queue, harness.WithSubscriptions(
				subscribe.Reply("ask", func(_ context.Context, id string) (string, error) { return "re: " + id, nil }),
				subscribe.Replies("answer"), subscribe.To("ask", caches[i].Handle, subscribe.Broadcast(func(context.Context) {})),
			)))
		}
		ids := make([]string, 12)
		harness.Concurrently(len(ids), len(ids), func(i int) {
			id, bus := cap.NewID(), buses[i%len(buses)]
			ids[i] = id
			published := bus.Publish(t.Context(), cap.NoTx, "ask", id, cap.WithID(id), cap.WithReplyTo("answer"))
			ctx, cancel := context.WithTimeout(t.Context(), testwait.Timeout)
			defer cancel()
			if got, err := cap.WaitReply[string](ctx, bus, "answer", id); got != "re: "+id {
				t.Errorf("got %q: %v", got, errors.Join(published, err))
			}
		})
		for i := range caches {
			caches[i].WaitFor(t, ids)
		}
	})
}

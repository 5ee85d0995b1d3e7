package delivery

import (
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport/memqueue"
)

func TestReplayAfterAChangeOfVersionHasNoSecondEffect(t *testing.T) {
	t.Parallel()
	harness.EachDatabase(t, func(t *testing.T, kind string) {
		t.Helper()
		ctx, store, j := t.Context(), harness.OpenAnyStore(t, kind, harness.NewDSN(t, kind), 0), new(harness.Journal)
		start := func(version string, also ...string) *cap.Bus {
			return harness.StartBus(t, store, memqueue.New(memqueue.Config{}), harness.WithSubscriptions(harness.Subscribe("t", j.Handle)),
				func(o *cap.Options) { o.Version, o.AlsoVersions = version, also })
		}
		old := start("v1")
		want := harness.PublishRange(t, old, "t", 0, 20)
		j.WaitFor(t, want)
		harness.WaitStoreIdle(t, store)
		harness.Stop(t, old)

		op, err := old.Operator()
		harness.Must(t, err)
		if res, err := op.Replay(ctx, operator.Filter{Box: operator.Published}, operator.Bulk{ConfirmReplay: true}); err != nil || res.Done != len(want) {
			t.Fatalf("replay: %+v, %v", res, err)
		}
		// One copy has reached an instance of the new version that lacked the subscription.
		handled, err := op.List(ctx, operator.Filter{Box: operator.Received}, operator.Page{Limit: 1, Content: true})
		harness.Must(t, err)
		m := handled.Messages[0]
		member, err := store.Join(ctx, storage.Instance{Box: storage.Inbox, Version: "v2", Lease: time.Minute})
		harness.Must(t, err)
		_, err = member.Accept(ctx, &storage.Record{ID: storage.ID{1}, Version: "v2", Group: m.Group, Topic: m.Topic, MessageID: m.MessageID, Body: m.Body})
		harness.Must(t, err)
		harness.Must(t, member.Leave(ctx))

		bus := start("v2", "v1")
		harness.WaitStoreIdle(t, store)
		want = append(want, harness.PublishRange(t, bus, "t", 20, 21)...)
		j.WaitFor(t, want)
		testwait.Eventually(t, "the new version has only the new message", func() bool {
			page, err := op.List(ctx, operator.Filter{Box: operator.Received, Version: "v2"}, operator.Page{})
			return err == nil && len(page.Messages) == 1
		})
		j.Exactly(t, want)
	})
}

package telemetry

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/capotel"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
)

// addFailed stores n permanently failed rows of a group.
func addFailed(t *testing.T, store storage.Storage, group string, n int) {
	t.Helper()
	member, err := store.Join(t.Context(), storage.Instance{Box: storage.Inbox, Version: "v1", Lease: time.Hour})
	must(t, err)
	records := make([]*storage.Record, n)
	for i := range records {
		id, err := storage.ParseID(cap.NewID())
		must(t, err)
		records[i] = &storage.Record{
			ID: id, Version: "v1", Topic: "old", Group: group, Subscriber: "old", MessageID: strconv.Itoa(i),
			Headers: []byte("{}"), Body: []byte("1"), Fault: "broken", FaultExpires: time.Hour,
		}
	}
	for part := range slices.Chunk(records, 500) {
		_, err := member.Accept(t.Context(), part...)
		must(t, err)
	}
	must(t, member.Leave(t.Context()))
}

// The failed rows of another group exceed what a count or a listing reads.
func TestManyFailedRowsFalsifyNeitherAGaugeNorAStall(t *testing.T) {
	t.Parallel()
	t.Run("memstore", func(t *testing.T) {
		t.Parallel()
		testManyFailedRows(t, memstore.New(memstore.Config{}))
	})
	harness.EachDatabase(t, func(t *testing.T, kind string) {
		t.Helper()
		store := harness.OpenAnyStore(t, kind, harness.NewDSN(t, kind), 8)
		must(t, store.Migrate(t.Context()))
		testManyFailedRows(t, store)
	})
}

func testManyFailedRows(t *testing.T, store storage.Storage) {
	t.Helper()
	const half = operator.MostCounted + 100
	addFailed(t, store, "before", half)
	addFailed(t, store, "billing", 1)
	addFailed(t, store, "after", half)
	opts := options(subscribe.To("order", func(context.Context, int) error { return errors.New("down") }))
	opts.Storage = store
	opts.FailedRetryInterval = time.Hour
	opts.StallTimeout = time.Second
	s := start(t, opts, capotel.Config{})
	must(t, s.Publish(t.Context(), cap.NoTx, "order", 1))
	op, err := s.Operator()
	must(t, err)
	testwait.Eventually(t, "the handler stalls", func() bool { return len(s.Health(t.Context()).Stalls) > 0 })

	testwait.Eventually(t, "the messages are counted", func() bool { return len(s.values(t, `gocap_messages "published" "failed"`)) > 0 })
	if failed := s.values(t, `gocap_messages "billing" "failed"`); slices.Contains(failed, 0) {
		t.Errorf("the gauge has %v failed messages of a group with one", failed)
	}

	testwait.Eventually(t, "the message is given up", func() bool {
		r, err := op.GiveUpMatching(t.Context(), operator.Filter{Box: operator.Received, Group: "billing", States: []operator.State{operator.Retrying}}, operator.Bulk{})
		must(t, err)
		return r.Done == 1
	})
	testwait.Eventually(t, "the stall ends", func() bool { return len(s.Health(t.Context()).Stalls) == 0 })
}

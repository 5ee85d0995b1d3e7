package postgres_test

import (
	"strconv"
	"testing"
	"time"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/internal/sqltest"
)

// Polls of a busy key begin at its previous head, which lies behind a failed row.
func TestAPollOfABusyKeyFindsAReservedRow(t *testing.T) {
	t.Parallel()
	s := onPool(t, newDatabase(t), gormstore.Config{})
	must(t, s.Migrate(t.Context()))
	m := sqltest.Join(t, s, storage.Inbox)
	const depth, polls = 100, 5
	recs := make([]*storage.Record, depth*polls+1)
	for i := range recs {
		recs[i] = sqltest.Incoming(strconv.Itoa(i))
		recs[i].Key = "busy"
	}
	_, err := m.Accept(t.Context(), recs...)
	must(t, err)
	poll := func() []storage.Head {
		t.Helper()
		loader, ok := m.(storage.HeadLoader)
		if !ok {
			t.Fatal("the member is no HeadLoader")
		}
		q := storage.HeadQuery{Group: recs[0].Group, Subscriber: recs[0].Subscriber, Keys: []string{"busy"}, Depth: depth}
		heads, _, err := loader.LoadHeads(t.Context(), []storage.HeadQuery{q}, 0)
		must(t, err)
		return heads[0]
	}
	for range polls {
		var failures []storage.Outcome
		for _, h := range poll() {
			failures = append(failures, storage.Outcome{ID: h.ID, Kind: storage.Fail, After: time.Hour})
		}
		_, err := m.Settle(t.Context(), failures...)
		must(t, err)
	}
	r := storage.Reservation{Box: storage.Inbox, Mark: storage.NewMark(), Rows: []storage.ReservedRow{{ID: recs[0].ID, Key: "busy"}}}
	must(t, s.Reserve(t.Context(), r, storage.Filter{}))
	if heads := poll(); heads[0].ID != recs[0].ID {
		t.Errorf("the poll skips the reserved row, and finds %+v", heads)
	}
}

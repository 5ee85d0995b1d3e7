package postgres_test

import (
	"errors"
	"testing"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/internal/sqltest"
	"github.com/capbus/gocap/storage/postgres"
)

// publishFor stores a row for each owner, and returns the query for their ids.
func publishFor(tb testing.TB, s *gormstore.Store, owners ...int64) (q storage.Query) {
	tb.Helper()
	for _, owner := range owners {
		row := sqltest.Outgoing(owner)
		sqltest.Publish(tb, s, row)
		q.IDs = append(q.IDs, row.ID)
	}
	return q
}

func TestTakeoverOfUnownedRowsByIDIsOneStatement(t *testing.T) {
	t.Parallel()
	rec := &recorder{}
	s := onPool(t, newDatabase(t), gormstore.Config{}, rec.trace)
	must(t, s.Migrate(t.Context()))
	m, q := sqltest.Join(t, s, storage.Outbox), publishFor(t, s, 0, 0, 0)
	rec.taken()
	taken, err := m.TakeOver(t.Context(), q)
	must(t, err)
	if statements := rec.taken(); len(taken) != 3 || len(statements) != 1 {
		t.Errorf("%d rows were taken with %v", len(taken), statements)
	}
}

func TestTakeoverByIDOfRowsWithDifferentOwners(t *testing.T) {
	t.Parallel()
	s := newStore(t, postgres.Config{})
	m, live, ended := sqltest.Join(t, s, storage.Outbox), sqltest.Join(t, s, storage.Outbox), sqltest.Join(t, s, storage.Outbox)
	q := publishFor(t, s, ended.Number(), 0, live.Number())
	must(t, ended.Leave(t.Context()))
	if _, err := ended.TakeOver(t.Context(), storage.Query{IDs: q.IDs[1:2]}); !errors.Is(err, storage.ErrLost) {
		t.Errorf("takeover by a member that has left: %v", err)
	}
	taken, err := m.TakeOver(t.Context(), q)
	must(t, err)
	if len(taken) != 2 || taken[0].ID != q.IDs[0] || taken[1].ID != q.IDs[1] {
		t.Errorf("taken: %+v", taken)
	}
}

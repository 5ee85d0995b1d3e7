package mysql_test

import (
	"database/sql"
	"fmt"
	"testing"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/internal/sqltest"
)

// operatorsReadFewRows of much history, which no filter of this test matches
// but those for all.
func operatorsReadFewRows(t *testing.T, s *gormstore.Store, pool *sql.DB, rec *recorder) {
	t.Helper()
	id := sqltest.Incoming("1").ID
	sqltest.Publish(t, s, sqltest.Outgoing(1), sqltest.Outgoing(0))
	_, err := sqltest.Join(t, s, storage.Inbox).Accept(t.Context(), sqltest.Incoming("1"))
	must(t, err)
	rec.forget()
	for _, b := range []storage.Box{storage.Outbox, storage.Inbox} {
		for i, f := range sqltest.Filters(b, id) {
			for _, oldest := range []bool{false, true} {
				reads(t, pool, fmt.Sprint("list ", b, i), 9*512, func() error {
					_, err := s.List(t.Context(), f, storage.Page{Limit: 3, Oldest: oldest, Content: true})
					return err
				})
			}
		}
		for a := storage.Requeue; a <= storage.Delete; a++ {
			reads(t, pool, fmt.Sprint(a, b), 20, func() error {
				_, err := s.Change(t.Context(), a, storage.Filter{Box: b, IDs: []storage.ID{id}})
				return err
			})
		}
		inspects(t, s, pool, b)
	}
	checkPlans(t, pool, rec.forget())
}

// inspects counts rows, and asks for the health.
func inspects(t *testing.T, s *gormstore.Store, pool *sql.DB, b storage.Box) {
	t.Helper()
	for _, v := range []string{"", sqltest.Version} {
		reads(t, pool, fmt.Sprint("count ", b, v), 200, func() error {
			_, err := s.Count(t.Context(), storage.CountQuery{Box: b, Version: v, Most: 10})
			return err
		})
	}
	reads(t, pool, fmt.Sprint("waiting ", b), 50, func() error {
		_, err := s.Waiting(t.Context(), b, sqltest.Version, 100)
		return err
	})
	reads(t, pool, fmt.Sprint("versions ", b), 50, func() error {
		_, err := s.Versions(t.Context(), b, 100)
		return err
	})
}

// reads checks how many rows the server reads for f.
func reads(t *testing.T, pool *sql.DB, what string, most int, f func() error) {
	t.Helper()
	before := rowsRead(t, pool)
	must(t, f())
	if n := rowsRead(t, pool) - before; n > most {
		t.Errorf("%s: %d rows were read, at most %d are well", what, n, most)
	}
}

package postgres_test

import (
	"strconv"
	"testing"
	"time"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/internal/sqltest"
)

// The rows are locked meanwhile, and an instance that waits for one of them records no other outcome.
func TestGivingUpManyRowsTakesFewRoundTrips(t *testing.T) {
	t.Parallel()
	var statements recorder
	s := onPool(t, newDatabase(t), gormstore.Config{}, statements.trace)
	must(t, s.Migrate(t.Context()))
	in, f := sqltest.Join(t, s, storage.Inbox), storage.Filter{Box: storage.Inbox}
	var recs []*storage.Record
	var failures []storage.Outcome
	for i := range 300 {
		rec := sqltest.Incoming(strconv.Itoa(i))
		rec.Key = rec.MessageID
		recs, f.IDs = append(recs, rec), append(f.IDs, rec.ID)
		failures = append(failures, storage.Outcome{ID: rec.ID, Kind: storage.Retry, Attempt: 1, Error: "no account " + rec.Key})
	}
	_, err := in.Accept(t.Context(), recs...)
	must(t, err)
	_, err = in.Settle(t.Context(), failures...)
	must(t, err)
	statements.taken()
	done, err := s.Control(t.Context(), storage.GiveUp, f, time.Hour)
	if n := len(statements.taken()); err != nil || len(done) != len(recs) || n > 15 {
		t.Errorf("%d statements gave up %d rows: %v", n, len(done), err)
	}
}

package mongodb_test

import (
	"testing"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"

	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/mongodb"
)

func join(tb testing.TB, s storage.Storage, box storage.Box) storage.Member {
	tb.Helper()
	m, err := s.Join(tb.Context(), storage.Instance{Box: box, Version: "v1", Lease: time.Hour})
	must(tb, err)
	return m
}

// newRecords returns records for either box. In the inbox, their queue is that of lanes.
func newRecords(n int) []*storage.Record {
	recs := make([]*storage.Record, n)
	for i := range recs {
		id := storage.ID(ids.New())
		recs[i] = &storage.Record{ID: id, Version: "v1", Topic: "t", Group: "g", Subscriber: "s", MessageID: id.String(), Headers: []byte("{}"), Body: []byte("1")}
	}
	return recs
}

func lanes() []storage.Lane { return []storage.Lane{{Group: "g", Subscriber: "s", Limit: 10}} }

func accept(tb testing.TB, m storage.Member, recs []*storage.Record) []*storage.Record {
	tb.Helper()
	fresh, err := m.Accept(tb.Context(), recs...)
	must(tb, err)
	return fresh
}

func successes(recs []*storage.Record, keep time.Duration) (outcomes []storage.Outcome) {
	for _, rec := range recs {
		outcomes = append(outcomes, storage.Outcome{ID: rec.ID, Kind: storage.Succeed, After: keep})
	}
	return outcomes
}

func settle(tb testing.TB, m storage.Member, outcomes []storage.Outcome) {
	tb.Helper()
	if lost, err := m.Settle(tb.Context(), outcomes...); err != nil || len(lost) > 0 {
		tb.Fatalf("settle: %d lost, %v", len(lost), err)
	}
}

func begin(tb testing.TB, s storage.Storage) storage.Tx {
	tb.Helper()
	tx, err := s.Begin(tb.Context())
	must(tb, err)
	tb.Cleanup(func() { must(tb, tx.Rollback()) })
	return tx
}

func wantDocuments(tb testing.TB, s *mongodb.Store, collection string, want int64) {
	tb.Helper()
	if got, err := s.Database().Collection(collection).CountDocuments(tb.Context(), bson.M{}); err != nil || got != want {
		tb.Errorf("%s has %d documents, want %d: %v", collection, got, want, err)
	}
}

// command runs a command that is given as JSON.
func command(tb testing.TB, s *mongodb.Store, admin bool, text string) {
	tb.Helper()
	var c bson.D
	must(tb, bson.UnmarshalExtJSON([]byte(text), false, &c))
	db := s.Database()
	if admin {
		db = db.Client().Database("admin")
	}
	must(tb, db.RunCommand(tb.Context(), c).Err())
}

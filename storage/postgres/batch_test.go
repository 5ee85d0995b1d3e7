package postgres_test

import (
	"slices"
	"testing"
	"time"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/internal/sqltest"
	"github.com/capbus/gocap/storage/postgres"
)

// variedRecords differ in every column, and include text that is special in an array.
func variedRecords() (recs []*storage.Record) {
	for _, change := range []func(r *storage.Record){
		func(r *storage.Record) { r.Headers, r.Body = nil, nil },
		func(r *storage.Record) { r.Owner, r.Version = 7, "NULL" },
		func(r *storage.Record) { r.Topic, r.Key = ` {"a",\'ö}`, "customer 1" },
		func(r *storage.Record) { r.Body, r.GivenID = []byte("\x00\xff\\x'"), true },
		func(r *storage.Record) { r.Delay = 3 * time.Hour },
		func(r *storage.Record) { r.DueAt = time.UnixMicro(4_000_000_000_000_001) },
		func(r *storage.Record) { r.DueAt = time.UnixMicro(0) },
		func(r *storage.Record) { r.Key, r.Body = "\x00\xff", []byte{} },
	} {
		r := sqltest.Outgoing(0)
		change(r)
		recs = append(recs, r)
	}
	return recs
}

// takeOutbox empties the outbox and returns its rows in order. A due time that depends on
// the clock is given in hours after the insert.
func takeOutbox(t *testing.T, s *gormstore.Store) (rows []string) {
	t.Helper()
	must(t, s.DB().Raw(`WITH taken AS (DELETE FROM cap_published RETURNING *)
		SELECT ROW(id, version, name, owner, status, headers, body, ordering_key, expires_at,
			CASE WHEN abs(extract(epoch FROM due_at - added_at)) < 86400
				THEN round(extract(epoch FROM due_at - added_at) / 3600)::int::text ELSE due_at::text END)::text
		FROM taken ORDER BY seq`).Scan(&rows).Error)
	return rows
}

// A batch is bound by column, with another statement than a single message.
func TestBatchStoresTheSameRowsAsSingleMessages(t *testing.T) {
	t.Parallel()
	for _, mode := range []string{"cache_statement", "exec", "simple_protocol"} {
		t.Run(mode, func(t *testing.T) {
			t.Parallel()
			s, recs := newStore(t, postgres.Config{}, "default_query_exec_mode="+mode), variedRecords()
			for _, r := range recs {
				sqltest.Publish(t, s, r)
			}
			single := takeOutbox(t, s)
			if len(single) != len(recs) {
				t.Fatalf("%d rows are stored, want %d", len(single), len(recs))
			}
			for from := range recs { // each range shares other columns
				for to := from + 2; to <= len(recs); to++ {
					sqltest.Publish(t, s, recs[from:to]...)
					if got := takeOutbox(t, s); !slices.Equal(got, single[from:to]) {
						t.Errorf("records %d to %d are stored as\n%q, want\n%q", from, to-1, got, single[from:to])
					}
				}
			}
		})
	}
}

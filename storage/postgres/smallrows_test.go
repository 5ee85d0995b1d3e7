package postgres_test

import (
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/internal/sqltest"
	"github.com/capbus/gocap/storage/postgres"
)

// Each of the rows 1 to 5 differs from a new row in one column. Row i is 30*i hours old.
const rowsInEveryState = `INSERT INTO cap_published
  (id, version, name, owner, status, retries, takeovers, last_error, expires_at, due_at, added_at, updated_at, headers, body)
  SELECT gen_random_uuid(), 'v1', 'größe.' || i % 2, ?::bigint, (i = 1)::int, (i = 2)::int, (i = 3)::int, repeat('error', (i = 4)::int),
  CASE WHEN i = 5 THEN now() END, now() - i * interval '1 s', now() - i * interval '30 hours', now(), '{}', repeat('x', i)::bytea
  FROM generate_series(0, 8) AS i`

func TestPollOfSmallRowsEqualsFetchByID(t *testing.T) {
	t.Parallel()
	s := newStore(t, postgres.Config{})
	out := sqltest.Join(t, s, storage.Outbox)
	must(t, s.DB().WithContext(t.Context()).Exec(rowsInEveryState, out.Number()).Error)
	polled, _, err := out.Due(t.Context(), storage.Query{Lanes: []storage.Lane{{Limit: 10}}, MaxBytes: 100})
	must(t, err)
	if len(polled) != 9 {
		t.Fatalf("%d rows were polled, want 9", len(polled))
	}
	for _, got := range polled {
		fetched, _, err := out.Due(t.Context(), storage.Query{IDs: []storage.ID{got.ID}})
		must(t, err)
		want := fetched[0]
		if got.Age.Truncate(time.Hour) == want.Age.Truncate(time.Hour) {
			got.Age = want.Age
		}
		if !reflect.DeepEqual(got, want) {
			t.Errorf("polled\n%+v, want\n%+v", got, want)
		}
	}
}

func TestOnlyTheFirstPollOfLargeRowsIsRepeated(t *testing.T) {
	t.Parallel()
	rec := &recorder{}
	s := onPool(t, newDatabase(t), unprepared(), rec.trace)
	must(t, s.Migrate(t.Context()))
	out := sqltest.Join(t, s, storage.Outbox)
	must(t, s.DB().WithContext(t.Context()).Exec(rowsInEveryState, out.Number()).Error)
	// The rows have 10, 9, 8, ... bytes, in the order of their due times.
	for i, step := range []struct {
		maxBytes, rows int
		statements     string
	}{
		{100, 9, "small"}, {20, 3, "small total"}, {99, 9, "total"}, {100, 9, "total"}, {100, 9, "small"},
	} {
		rec.taken()
		recs, _, err := out.Due(t.Context(), storage.Query{Lanes: []storage.Lane{{Limit: 10}}, MaxBytes: step.maxBytes})
		must(t, err)
		var kinds []string
		for _, q := range rec.taken() {
			if strings.Contains(q.text, " OVER (") {
				kinds = append(kinds, "total")
			} else if strings.Contains(q.text, "cap_published") {
				kinds = append(kinds, "small")
			}
		}
		if got := strings.Join(kinds, " "); len(recs) != step.rows || got != step.statements {
			t.Errorf("poll %d: %d rows by %q, want %d by %q", i, len(recs), got, step.rows, step.statements)
		}
	}
}

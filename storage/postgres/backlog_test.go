package postgres_test

import (
	"context"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage/internal/sqltest"
)

func TestALargeBacklogIsListedWithoutTheHistory(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	dsn := newDatabase(t)
	rec := &recorder{}
	s := onPool(t, dsn, unprepared(), rec.trace)
	must(t, s.Migrate(t.Context()))
	conn, err := pgx.Connect(t.Context(), dsn)
	must(t, err)
	t.Cleanup(func() { must(t, conn.Close(context.WithoutCancel(t.Context()))) })
	_, err = conn.Exec(t.Context(), `INSERT INTO cap_published (id, version, name, ordering_key, status, due_at, expires_at, added_at, updated_at, headers, body)
		SELECT gen_random_uuid(), 'v1', i::text, CASE WHEN i % 2 = 0 THEN 'k'::bytea END, CASE WHEN waits THEN 0 ELSE 2 END,
		CASE WHEN waits THEN now() END, CASE WHEN NOT waits THEN now() END, now(), now(), '', ''
		FROM (SELECT i, `+sqltest.InBacklog+` AS waits FROM generate_series(1, $1::int) AS i) AS n`, sqltest.BacklogRows)
	must(t, err)
	rec.taken()
	sqltest.ListsLargeBacklog(t, s)
	list := rec.taken()
	checkPlans(t, conn, list, "never analyzed")
	_, err = conn.Exec(t.Context(), `ANALYZE`)
	must(t, err)
	checkPlans(t, conn, list, "analyzed")
	for _, q := range list {
		if plan := planOf(t, conn, q); strings.Contains(q.text, "min(seq)") && strings.Contains(plan, "_pkey") {
			t.Errorf("the oldest unfinished row is searched in order of seq:\n%s", plan)
		}
	}
}

package postgres_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/internal/sqltest"
)

// TestHistoryDoesNotSlowPolls: with a hundred times as many retained rows, no
// poll takes a third longer. The shortest of many times is compared: it is not
// the machine's other work.
func TestHistoryDoesNotSlowPolls(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	few, many := withHistory(t, retained/100), withHistory(t, retained)
	for name, poll := range map[string]func(ctx context.Context, m [2]storage.Member) error{
		"outbox": func(ctx context.Context, m [2]storage.Member) error {
			_, _, err := m[0].Due(ctx, sqltest.OutboxQuery(100))
			return err
		},
		"inbox": func(ctx context.Context, m [2]storage.Member) error {
			_, _, err := m[1].Due(ctx, sqltest.InboxQuery(100))
			return err
		},
		"outbox, orphans": func(ctx context.Context, m [2]storage.Member) error {
			_, err := m[0].TakeOver(ctx, sqltest.OutboxQuery(100))
			return err
		},
		"inbox, orphans": func(ctx context.Context, m [2]storage.Member) error {
			_, err := m[1].TakeOver(ctx, sqltest.InboxQuery(100))
			return err
		},
	} {
		var best [2]time.Duration
		within := false
		for i := 0; i < 3000 && (!within || i < 100); i++ {
			for k, m := range [2][2]storage.Member{few, many} {
				start := time.Now()
				must(t, poll(t.Context(), m))
				if d := time.Since(start); best[k] == 0 || d < best[k] {
					best[k] = d
				}
			}
			within = float64(best[1]) < 1.3*float64(best[0])
		}
		if !within {
			t.Errorf("%s: %s with few retained rows, %s with many", name, best[0], best[1])
		}
	}
}

// withHistory makes a store with so many retained rows in each table, analyzed,
// and with a backlog of its members, which it returns.
func withHistory(t *testing.T, rows int) [2]storage.Member {
	t.Helper()
	s := newStore(t, quiet())
	sqltest.Exec(t, s, fmt.Sprintf(`INSERT INTO cap_published (id, version, name, status, added_at, updated_at, expires_at, headers, body)
		SELECT gen_random_uuid(), 'v1', 'old', 2, now(), now(), now() + i * interval '1 s', '{}', '{}' FROM generate_series(1, %d) AS i`, rows),
		`INSERT INTO cap_received (id, version, group_name, subscriber, name, message_id, status, added_at, updated_at, expires_at,
		headers, body) SELECT id, version, 'g', 's', name, id::text::bytea, 2, added_at, added_at, expires_at, '{}', '{}' FROM cap_published`)
	out, in := sqltest.Join(t, s, storage.Outbox), sqltest.Join(t, s, storage.Inbox)
	var sent, came []*storage.Record
	for i := range 100 {
		sent, came = append(sent, sqltest.Outgoing(out.Number())), append(came, sqltest.Incoming(fmt.Sprint(i)))
	}
	sqltest.Publish(t, s, sent...)
	_, err := in.Accept(t.Context(), came...)
	must(t, err)
	sqltest.Exec(t, s, `ANALYZE`)
	return [2]storage.Member{out, in}
}

// TestCachedPlansScanNoTable: an ordinary pool prepares statements, and after a
// while PostgreSQL keeps a plan for any parameters. Made when the tables were
// empty, it reads none of them from one end to the other now that they are not.
func TestCachedPlansScanNoTable(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	s := onPool(t, newDatabase(t), gormstore.Config{})
	must(t, s.Migrate(t.Context()))
	db := sqltest.Pool(t, s)
	db.SetMaxOpenConns(1) // the plans are of a connection
	sqltest.Exec(t, s, `ALTER TABLE cap_published SET (autovacuum_enabled = false)`, `ALTER TABLE cap_received SET (autovacuum_enabled = false)`)
	for range 8 { // five plans are made for the parameters
		sqltest.Exercise(t, s)
		sqltest.Exec(t, s, `DELETE FROM cap_published`, `DELETE FROM cap_received`, `DELETE FROM cap_instances`)
	}
	if n := sqltest.Count(t, s, `SELECT count(*) FROM pg_prepared_statements WHERE generic_plans > 0`); n < 15 {
		t.Errorf("%d plans are kept", n)
	}
	for _, q := range history {
		_, err := db.ExecContext(t.Context(), q, pgx.QueryExecModeSimpleProtocol, retained)
		must(t, err)
	}
	// Sessions report their scans when they are idle, or are asked to.
	read := func() int {
		sqltest.Exec(t, s, `SELECT pg_stat_force_next_flush()`, `SELECT 1`)
		return sqltest.Count(t, s, `SELECT sum(seq_tup_read) FROM pg_stat_user_tables WHERE relname IN ('cap_published', 'cap_received')`)
	}
	before := read()
	for range 3 {
		for _, op := range operations(t, s) {
			if err := op.run(t.Context()); err != nil && op.name != "handler" {
				t.Errorf("%s: %v", op.name, err)
			}
		}
	}
	if n := read() - before; n > 0 {
		t.Errorf("%d rows were read by scans", n)
	}
}

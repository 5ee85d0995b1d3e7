package postgres_test

import (
	"database/sql"
	"errors"
	"testing"

	"github.com/capbus/gocap/internal/testenv"
	"github.com/capbus/gocap/internal/testwait"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/internal/sqltest"
	"github.com/capbus/gocap/storage/postgres"
)

func TestTenantMigration(t *testing.T) {
	t.Parallel()
	sqltest.TenantMigration(t, newStore(t, postgres.Config{}))
}

func TestTenantPollReadsFewRows(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	s := newStore(t, postgres.Config{MaxConns: 1}) // statistics are flushed by session
	poll := sqltest.TenantFlood(t, s)
	for _, change := range []string{`SELECT 1`, `ANALYZE`, `UPDATE cap_received SET due_at = now()`} {
		sqltest.Exec(t, s, change)
		testwait.Eventually(t, "a poll reads few rows after "+change, func() bool { // the first one marks dead tuples
			_, before := rowsRead(t, s)
			must(t, poll())
			_, after := rowsRead(t, s)
			return after-before < 200
		})
	}
}

func TestInterruptedTenantMigration(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	s := newStore(t, postgres.Config{})
	snapshot, err := sqltest.Pool(t, s).BeginTx(t.Context(), &sql.TxOptions{Isolation: sql.LevelRepeatableRead})
	must(t, err)
	_, err = snapshot.ExecContext(t.Context(), `SELECT 1`)
	must(t, err)
	done := make(chan error, 1)
	go func() { done <- s.MigrateTenants(t.Context()) }()
	const build = ` FROM pg_stat_progress_create_index WHERE datname = current_database() AND phase = 'waiting for old snapshots'`
	testwait.Eventually(t, "the build waits", func() bool { return sqltest.Count(t, s, `SELECT count(*)`+build) == 1 })
	must(t, s.Migrate(t.Context()))
	m, q := sqltest.Join(t, s, storage.Inbox), storage.TenantQuery{Tenants: 1, Depth: 1}
	_, err = m.Accept(t.Context(), sqltest.Incoming("during the build"))
	must(t, err)
	sqltest.Exec(t, s, `SELECT pg_cancel_backend(pid)`+build)
	if <-done == nil {
		t.Error("the cancelled build has succeeded")
	}
	if _, err := sqltest.PollTenants(t.Context(), m, q); !errors.Is(err, errors.ErrUnsupported) {
		t.Errorf("with an invalid index: %v", err)
	}
	must(t, snapshot.Rollback())
	must(t, s.MigrateTenants(t.Context()))
	_, err = sqltest.PollTenants(t.Context(), m, q)
	must(t, err)
}

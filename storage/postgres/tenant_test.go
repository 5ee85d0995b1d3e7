package postgres_test

import (
	"context"
	"database/sql"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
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

// TestTenantMigrationBehindPgBouncer gives each statement another session, in none of which a lock or a
// setting may remain.
func TestTenantMigrationBehindPgBouncer(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	const sessions = 7
	s := open(t, behindPgBouncer(t, "server_round_robin=1"), quiet())
	inEachSession := func(query string) {
		var held []*sql.Tx
		for range sessions {
			tx, err := sqltest.Pool(t, s).BeginTx(t.Context(), nil)
			must(t, err)
			var timeout string
			if must(t, tx.QueryRowContext(t.Context(), query).Scan(&timeout)); timeout != "1h" {
				t.Errorf("a session has the statement_timeout %s", timeout)
			}
			held = append(held, tx)
		}
		for _, tx := range held {
			must(t, tx.Commit())
		}
	}
	must(t, s.Migrate(t.Context()))
	inEachSession(`SELECT set_config('statement_timeout', '1h', false)`)
	must(t, s.MigrateTenants(t.Context()))
	inEachSession(`SHOW statement_timeout`)
	if sqltest.Count(t, s, `SELECT count(*) FROM pg_locks JOIN pg_database d ON d.oid = database WHERE locktype = 'advisory' AND datname = current_database()`) != 0 {
		t.Error("an advisory lock remains")
	}
}

// TestTenantMigrationYieldsToABuild uses a store that cannot rely on a session's lock.
func TestTenantMigrationYieldsToABuild(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	s := newStore(t, postgres.Config{})
	snapshot, err := sqltest.Pool(t, s).BeginTx(t.Context(), &sql.TxOptions{Isolation: sql.LevelRepeatableRead})
	must(t, err)
	_, err = snapshot.ExecContext(t.Context(), `SELECT 1`)
	must(t, err)
	other, done := gormstore.New(s.DB(), gormstore.Config{}), make(chan error, 2)
	const builds = `SELECT coalesce(max(index_relid::bigint), 0) FROM pg_stat_progress_create_index WHERE datname = current_database()`
	go func() { done <- s.MigrateTenants(t.Context()) }()
	testwait.Eventually(t, "the build runs", func() bool { return sqltest.Count(t, s, builds) != 0 })
	index := sqltest.Count(t, s, builds)
	brief, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()
	go func() { done <- other.MigrateTenants(t.Context()) }()
	if other.MigrateTenants(brief) == nil {
		t.Error("a migration has finished before the build")
	}
	must(t, snapshot.Rollback())
	must(t, errors.Join(<-done, <-done, other.Close()))
	if sqltest.Count(t, s, `SELECT 'cap_received_tenant'::regclass::oid::bigint`) != index {
		t.Error("the index was built twice")
	}
}

func TestTenantsWithoutOwningTheTable(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	dsn, cfg := newDatabase(t), postgres.Config{Schema: "app", GORM: quiet().GORM}
	role, as := newRole(t, dsn)
	admin, s := open(t, dsn, cfg), open(t, as, cfg)
	must(t, admin.Migrate(t.Context()))
	onServer(t, dsn, strings.ReplaceAll(grants, "%role", role))
	if err := s.MigrateTenants(t.Context()); err == nil || !strings.Contains(err.Error(), "gocap migrate tenants") {
		t.Errorf("without the privilege: %v", err)
	}
	must(t, admin.MigrateTenants(t.Context()))
	must(t, sqltest.TenantFlood(t, s)())
}

func TestTenantMigrationDoesNotQueueBehindABackup(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	s := newStore(t, postgres.Config{})
	backup, err := sqltest.Pool(t, s).BeginTx(t.Context(), nil)
	must(t, err)
	_, err = backup.ExecContext(t.Context(), `LOCK cap_received IN ACCESS SHARE MODE`)
	must(t, err)
	done := make(chan error, 1)
	go func() { done <- s.MigrateTenants(t.Context()) }()
	for range 30 {
		sqltest.Exec(t, s, `DO $$ BEGIN PERFORM pg_sleep(0.05); LOCK cap_received IN ROW EXCLUSIVE MODE NOWAIT; END $$`)
	}
	must(t, backup.Rollback())
	must(t, <-done)
}

func TestInstancesReplaceAnInvalidTenantIndexTogether(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	s := newStore(t, postgres.Config{})
	must(t, s.MigrateTenants(t.Context()))
	sqltest.Exec(t, s, `UPDATE pg_index SET indisvalid = false WHERE indexrelid = 'cap_received_tenant'::regclass`)
	done := make(chan error, 4)
	for range cap(done) {
		other := gormstore.New(s.DB(), gormstore.Config{})
		go func() { done <- errors.Join(other.MigrateTenants(t.Context()), other.Close()) }()
	}
	must(t, errors.Join(<-done, <-done, <-done, <-done))
}

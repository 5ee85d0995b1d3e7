package postgres_test

import (
	"net/url"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/internal/sqltest"
	"github.com/capbus/gocap/storage/postgres"
)

// behindPgBouncer returns the DSN of a database behind a pooler in transaction
// mode, which has fewer connections than there are clients.
func behindPgBouncer(t *testing.T, settings ...string) string {
	t.Helper()
	dsn := newDatabase(t)
	b := testenv.StartPgBouncer(t, dsn, append([]string{"default_pool_size=8"}, settings...)...)
	u, err := url.Parse(dsn)
	must(t, err)
	u.Host, u.User = b.Addr, url.User("postgres")
	u.RawQuery = "sslmode=disable&default_query_exec_mode=exec"
	return u.String()
}

// TestConformanceBehindPgBouncer in transaction mode, which gives each
// transaction another session.
func TestConformanceBehindPgBouncer(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	s := open(t, behindPgBouncer(t), quiet())
	must(t, s.Migrate(t.Context()))
	runSuite(t, s)
}

// TestPgBouncerRestartLosesOnlyConnections: connections are lost, and nothing else.
func TestPgBouncerRestartLosesOnlyConnections(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	dsn := newDatabase(t)
	b := testenv.StartPgBouncer(t, dsn)
	u, err := url.Parse(dsn)
	must(t, err)
	u.Host, u.User, u.RawQuery = b.Addr, url.User("postgres"), "sslmode=disable&default_query_exec_mode=exec"
	s := open(t, u.String(), quiet())
	must(t, s.Migrate(t.Context()))
	m := sqltest.Join(t, s, storage.Outbox)
	sqltest.Publish(t, s, sqltest.Outgoing(m.Number()))
	must(t, b.Restart(t.Context()))
	for {
		got, _, err := m.Due(t.Context(), sqltest.OutboxQuery(5))
		if err == nil && len(got) == 1 {
			break
		}
		if t.Context().Err() != nil || err == nil {
			t.Fatalf("%d rows: %v", len(got), err)
		}
	}
	must(t, m.Beat(t.Context()))
}

// TestInsertsIntoTheInboxStayPrepared where the session is the client's own, and the
// driver prepares.
func TestInsertsIntoTheInboxStayPrepared(t *testing.T) {
	t.Parallel()
	direct := newDatabase(t)
	pooled, err := url.Parse(newDatabase(t))
	must(t, err)
	pooled.Host = testenv.StartPgBouncer(t, pooled.String(), "default_pool_size=1").Addr
	pooled.User, pooled.RawQuery = url.User("postgres"), "sslmode=disable"
	exec, err := url.Parse(newDatabase(t))
	must(t, err)
	exec.RawQuery = "sslmode=disable&default_query_exec_mode=exec"
	for name, c := range map[string]struct {
		dsn  string
		want bool
	}{
		"direct":             {direct, true},
		"direct, of no mode": {exec.String(), false},
		"behind PgBouncer":   {pooled.String(), false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := open(t, c.dsn, postgres.Config{MaxConns: 1, GORM: quiet().GORM})
			must(t, s.Migrate(t.Context()))
			m := sqltest.Join(t, s, storage.Inbox)
			for _, id := range []string{"1", "2"} {
				_, err := m.Accept(t.Context(), sqltest.Incoming(id))
				must(t, err)
			}
			pool := sqltest.Pool(t, s)
			var n int
			must(t, pool.QueryRowContext(t.Context(),
				"SELECT count(*) FROM pg_prepared_statements WHERE statement LIKE '%INSERT INTO%received%'", pgx.QueryExecModeSimpleProtocol).Scan(&n))
			if kept := n > 0; kept != c.want {
				t.Errorf("%d inserts are prepared", n)
			}
		})
	}
}

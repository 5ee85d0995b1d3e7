package pgxstore_test

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage"
)

// behindPgBouncer returns the DSN of a database behind a pooler in transaction mode.
func behindPgBouncer(t *testing.T, dsn string, settings ...string) string {
	t.Helper()
	u, err := url.Parse(dsn)
	must(t, err)
	u.Host = testenv.StartPgBouncer(t, dsn, settings...).Addr
	u.User, u.RawQuery = url.User("postgres"), "sslmode=disable&default_query_exec_mode=exec"
	return u.String()
}

// The engine repeats a handler after a conflict, without counting an attempt.
func TestQueryTimeoutOfAPoolerIsNoConflict(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	dsn := behindPgBouncer(t, newDatabase(t), "admin_users=postgres")
	s := siteAt(t, dsn)
	admin, err := pgx.Connect(t.Context(), dsn+"&dbname=pgbouncer")
	must(t, err)
	defer func() { must(t, admin.Close(t.Context())) }()
	err = s.attempt(t.Context(), func(ctx context.Context, tx pgx.Tx) error {
		_, err := admin.Exec(ctx, "SET query_timeout = '0.1'")
		must(t, err)
		_, err = tx.Exec(ctx, "SELECT pg_sleep($1)", 60)
		return err
	})
	if err == nil || errors.Is(err, storage.ErrConflict) || !strings.Contains(err.Error(), "timeout") {
		t.Errorf("the attempt returned %v", err)
	}
}

func TestInsertsStayPreparedOnlyWithoutAPooler(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	for dsn, want := range map[string]bool{newDatabase(t): true, behindPgBouncer(t, newDatabase(t), "default_pool_size=1"): false} {
		s := siteAt(t, dsn, inMode(pgx.QueryExecModeCacheStatement), func(c *pgxpool.Config) { c.MaxConns = 1 })
		s.accept(t)
		if n := s.count(t, "pg_prepared_statements WHERE statement LIKE '%INSERT ' || 'INTO%received%'"); n > 0 != want {
			t.Errorf("%s: %d inserts are prepared", dsn, n)
		}
	}
}

// ProxySQL answers "SELECT pg_backend_pid()" itself, with the id that it has announced. A function of that name
// does the same here, behind PgBouncer.
func TestPoolerThatAnswersForTheServerIsDetected(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	direct := newDatabase(t)
	onServer(t, direct, `CREATE FUNCTION public.pg_backend_pid() RETURNS bigint LANGUAGE sql AS $$ SELECT current_setting('test.announced')::bigint $$`)
	s := siteAt(t, behindPgBouncer(t, direct, "default_pool_size=1"), inMode(pgx.QueryExecModeCacheStatement), func(c *pgxpool.Config) {
		c.MaxConns = 1
		c.AfterConnect = func(ctx context.Context, conn *pgx.Conn) error {
			_, err := conn.Exec(ctx, fmt.Sprintf("SET search_path = public, pg_catalog; SET test.announced = %d", conn.PgConn().PID()))
			return err
		}
	})
	s.accept(t)
	if n := s.count(t, "pg_prepared_statements WHERE statement LIKE '%INSERT ' || 'INTO%received%'"); n > 0 {
		t.Errorf("%d inserts are prepared, as on a direct connection", n)
	}
}

func TestAHookThatFailsInTheTransactionLeavesNoConnectionInUse(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	for want, statement := range map[string]string{"must not commit": "COMMIT", "has failed": "SELECT 1/0", "has refused": ""} {
		s := siteAt(t, behindPgBouncer(t, newDatabase(t)), func(c *pgxpool.Config) {
			c.PrepareConn = func(ctx context.Context, conn *pgx.Conn) (bool, error) {
				if conn.PgConn().TxStatus() != 'T' {
					return true, nil
				}
				_, err := conn.Exec(ctx, statement)
				return statement != "", err
			}
		})
		err := s.attempt(t.Context(), func(context.Context, pgx.Tx) error { return errors.New("the handler ran") })
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
		if n := s.count(t, "pg_stat_activity WHERE datname = current_database() AND state LIKE 'idle in transaction%'"); n > 0 {
			t.Errorf("after %v, %d transactions are open", err, n)
		}
	}
}

package pgpool

import (
	"context"
	"database/sql"
	"net"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/capbus/gocap/internal/sqltx/pool/conncheck"
	"github.com/capbus/gocap/internal/testkit/leaktest"
	"github.com/capbus/gocap/internal/testkit/testenv"
)

func TestMain(m *testing.M) { leaktest.Main(m) }

// TestDroppedConnectionsDoNotDelayStatements: a statement that would meet them one after the other
// works at once.
func TestDroppedConnectionsDoNotDelayStatements(t *testing.T) {
	t.Parallel()
	h, db := through(t, &conncheck.Pool{After: time.Nanosecond, Timeout: 500 * time.Millisecond})
	fill(t, db, 5)

	h.Forget()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for i := range 3 {
		if _, err := db.ExecContext(ctx, "SELECT 1"); err != nil {
			t.Fatalf("statement %d: %v", i, err)
		}
	}
	if n := db.Stats().OpenConnections; n > 4 {
		t.Errorf("%d connections are open, of 5 that are dead and one that works", n)
	}
}

// Connections that replace dropped ones are reused like those before.
func TestReplacementConnectionsAreReused(t *testing.T) {
	t.Parallel()
	h, db := through(t, &conncheck.Pool{After: time.Nanosecond})
	session := func() (pid int) {
		t.Helper()
		must(t, db.QueryRowContext(t.Context(), "SELECT pg_backend_pid()").Scan(&pid))
		return pid
	}
	before := session()
	h.Forget()
	after := session()
	if after == before {
		t.Error("a connection that was forgotten has answered")
	}
	for same := 0; same < 3; same++ {
		began := time.Now()
		now := session()
		if now == after {
			continue
		}
		if time.Since(began) < time.Second { // in which it had to answer
			t.Fatalf("connection %d has taken the place of %d, which works", now, after)
		}
		after, same = now, -1
	}
}

// TestTimedUnansweredConnection: it is given up soon, whoever waits for it, because the
// pool opens others behind it.
//
//nolint:paralleltest // timed tests run alone
func TestTimedUnansweredConnection(t *testing.T) {
	testenv.Timed(t)
	for name, fall := range map[string]func(*testenv.Hole){
		"at once":      (*testenv.Hole).Swallow,
		"its settings": func(h *testenv.Hole) { h.ForgetAt("SET tcp_") },
	} {
		t.Run(name, func(t *testing.T) {
			h, db := through(t, new(conncheck.Pool))
			testenv.CheckAbandoned(t, db, func() { fall(h) })
		})
	}
}

// through opens a pool to the server by a way that can swallow everything.
func through(t *testing.T, pool *conncheck.Pool) (*testenv.Hole, *sql.DB) {
	t.Helper()
	conn, err := pgx.ParseConfig(testenv.Postgres(t))
	must(t, err)
	h := testenv.NewHole(t, net.JoinHostPort(conn.Host, strconv.Itoa(int(conn.Port))))
	host, port, err := net.SplitHostPort(h.Addr)
	must(t, err)
	n, err := strconv.ParseUint(port, 10, 16)
	must(t, err)
	conn.Host, conn.Port = host, uint16(n)
	conn.Tracer = tracer{pool}
	db := sql.OpenDB(connector(conn, pool))
	t.Cleanup(func() { must(t, conncheck.Close(db)) })
	return h, db
}

// fill opens n connections, which are idle then.
func fill(t *testing.T, db *sql.DB, n int) {
	t.Helper()
	db.SetMaxIdleConns(n)
	for range n {
		c, err := db.Conn(t.Context())
		must(t, err)
		defer func() { must(t, c.Close()) }()
		must(t, c.PingContext(t.Context()))
	}
}

// Close does not wait for a reply on each dropped connection.
//
//nolint:paralleltest // timed tests run alone
func TestTimedCloseOfDroppedConnections(t *testing.T) {
	testenv.Timed(t)
	h, db := through(t, new(conncheck.Pool))
	fill(t, db, 4)
	h.Forget()
	began := time.Now()
	must(t, conncheck.Close(db))
	testenv.WantWithin(t, "Close", time.Since(began), 4*time.Second)
}

func TestDSNSettingsTakePrecedence(t *testing.T) {
	t.Parallel()
	for given, want := range map[string]string{
		"tcp_user_timeout":    "SET tcp_keepalives_count = 3; SET tcp_keepalives_idle = 15; SET tcp_keepalives_interval = 5; ",
		"tcp_keepalives_idle": "SET tcp_keepalives_count = 3; SET tcp_keepalives_interval = 5; SET tcp_user_timeout = 30000; ",
	} {
		if got := missing(map[string]string{given: "1"}); got != want {
			t.Errorf("with %s: %q, want %q", given, got, want)
		}
	}
	all := map[string]string{}
	for name := range settings() {
		all[name] = "1"
	}
	if got := missing(all); got != "" {
		t.Errorf("with all of them: %q", got)
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// TestConnectionsToReadOnlyServerAreReplaced: after a failover the address leads to another one, but
// the connections would stay.
func TestConnectionsToReadOnlyServerAreReplaced(t *testing.T) {
	t.Parallel()
	_, db := through(t, new(conncheck.Pool))
	sessions := func() []int {
		t.Helper()
		pids := make([]int, 3)
		for i := range pids {
			c, err := db.Conn(t.Context())
			must(t, err)
			defer func() { must(t, c.Close()) }()
			must(t, c.QueryRowContext(t.Context(), "SELECT pg_backend_pid()").Scan(&pids[i]))
		}
		slices.Sort(pids)
		return pids
	}
	db.SetMaxIdleConns(3)
	before := sessions()
	if now := sessions(); !slices.Equal(now, before) {
		t.Fatalf("connections are not used again: %v, then %v", before, now)
	}
	tx, err := db.BeginTx(t.Context(), &sql.TxOptions{ReadOnly: true})
	must(t, err)
	if _, err := tx.ExecContext(t.Context(), "CREATE TABLE never ()"); err == nil {
		t.Error("it has written")
	}
	must(t, tx.Rollback())
	after := sessions()
	for _, pid := range after {
		if slices.Contains(before, pid) {
			t.Errorf("connection %d is used again", pid)
		}
	}
	if now := sessions(); !slices.Equal(now, after) {
		t.Errorf("new connections are not used again: %v, then %v", after, now)
	}
}

// Its hook has already chosen the user that Reconnect is meant to replace.
func TestReconnectReplacesAConnectionThatIsBeingOpened(t *testing.T) {
	t.Parallel()
	cfg, err := Parse(testenv.Postgres(t))
	must(t, err)
	var connector *Connector
	var once sync.Once
	cfg.BeforeConnect = func(context.Context, *pgx.ConnConfig) error {
		once.Do(connector.Reconnect)
		return nil
	}
	connector = cfg.Connector(nil)
	db := sql.OpenDB(connector)
	t.Cleanup(func() { must(t, db.Close()) })

	var first, second int
	must(t, db.QueryRowContext(t.Context(), "SELECT pg_backend_pid()").Scan(&first))
	must(t, db.QueryRowContext(t.Context(), "SELECT pg_backend_pid()").Scan(&second))
	if first == second {
		t.Error("the connection was used again")
	}
}

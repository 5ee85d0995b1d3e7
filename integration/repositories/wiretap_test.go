package repositories

import (
	"context"
	"encoding/binary"
	"errors"
	"net"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/pgxstore"
	"github.com/capbus/gocap/storage/postgres"
)

// wiretap observes the PostgreSQL connections of a site, and can break them.
type wiretap struct {
	t *testing.T

	onBegin     atomic.Pointer[func(*tappedConn)] // called once, before the next BEGIN of a handler of the topic "serializable"
	onStatement atomic.Pointer[func(text string)] // called for each statement that the server logs

	mu           sync.Mutex
	writes       []string
	transactions []*[]string // the statements that the server has logged
}

// openTapped opens the store for a kind that consists of "tapped", a query mode of pgx, and options. The mode
// "prepared" is gorm's PrepareStmt, and "pgx" is pgxstore. The options "pgbouncer" and "pgpool" add a proxy,
// "pipelined" and "unpipelined" change Config.Pipelining, and "logged" makes the server report its statements.
func openTapped(t *testing.T, kind string, tap *wiretap, changes ...func(*postgres.Config)) *gormstore.Store {
	t.Helper()
	words := strings.Fields(kind)
	dsn := newTappedDSN(t, words)
	tap.t = t
	cfg := postgres.Config{MaxConns: 8, GORM: harness.QuietGORM(), BeforeConnect: func(_ context.Context, c *pgx.ConnConfig) error {
		c.AfterNetConnect = tap.wrap
		c.OnNotice = tap.newLogReader()
		return nil
	}}
	switch {
	case slices.Contains(words, "pipelined"):
		cfg.Pipelining = postgres.PipeliningBehindPooler
	case slices.Contains(words, "unpipelined"):
		cfg.Pipelining = postgres.PipeliningOff
	}
	for _, change := range changes {
		change(&cfg)
	}
	switch mode := words[1]; mode {
	case "pgx":
		if slices.Contains(words, "pgbouncer") { // it loses prepared statements
			dsn = harness.WithSetting(t, dsn, "default_query_exec_mode", "cache_describe")
		}
		return openTappedPgx(t, dsn, tap, cfg.Pipelining)
	case "prepared":
		cfg.GORM.PrepareStmt = true
	default:
		dsn = harness.WithSetting(t, dsn, "default_query_exec_mode", mode)
	}
	store, err := postgres.Open(dsn, cfg)
	harness.Must(t, err)
	return store
}

// newTappedDSN returns an empty database for the options of openTapped.
func newTappedDSN(t *testing.T, options []string) string {
	t.Helper()
	var dsn string
	if slices.Contains(options, "pgpool") {
		server := testenv.StartPostgres(t, "fsync=off") // the shared one may need a password
		dsn = harness.WithSetting(t, testenv.StartPgpool(t, server.DSN).DSN, "connect_timeout", "60")
	} else {
		dsn = harness.NewPostgres(t)
	}
	if slices.Contains(options, "pgbouncer") {
		u, err := url.Parse(dsn)
		harness.Must(t, err)
		u.Host = testenv.StartPgBouncer(t, dsn).Addr
		dsn = u.String()
	}
	if slices.Contains(options, "logged") {
		dsn = harness.WithSetting(t, dsn, "options", "-c log_statement=all -c client_min_messages=log -c log_min_messages=fatal -c deadlock_timeout=10")
	}
	return dsn
}

func openTappedPgx(t *testing.T, dsn string, tap *wiretap, pipelining postgres.Pipelining) *gormstore.Store {
	t.Helper()
	if pipelining == postgres.PipeliningOff {
		return pgxstore.New(newTappedPool(t, dsn, tap), pgxstore.Config{})
	}
	return pgxstore.New(newTappedPool(t, dsn, tap, pgxstore.Configure), pgxstore.Config{})
}

func newTappedPool(t *testing.T, dsn string, tap *wiretap, changes ...func(*pgxpool.Config)) *pgxpool.Pool {
	t.Helper()
	cfg, err := pgxpool.ParseConfig(dsn)
	harness.Must(t, err)
	cfg.BeforeConnect = func(_ context.Context, c *pgx.ConnConfig) error {
		c.AfterNetConnect = tap.wrap
		c.OnNotice = tap.newLogReader()
		return nil
	}
	for _, change := range changes {
		change(cfg)
	}
	pool, err := pgxpool.NewWithConfig(t.Context(), cfg)
	harness.Must(t, err)
	t.Cleanup(pool.Close)
	return pool
}

// sentTogether reports whether one write has contained all the words.
func (w *wiretap) sentTogether(words ...string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.ContainsFunc(w.writes, func(write string) bool {
		return !slices.ContainsFunc(words, func(word string) bool { return !strings.Contains(write, word) })
	})
}

// newLogReader returns the receiver of one connection's log entries, such as "execute name: SELECT 1".
func (w *wiretap) newLogReader() pgconn.NoticeHandler {
	var open *[]string
	return func(_ *pgconn.PgConn, entry *pgconn.Notice) {
		_, text, _ := strings.Cut(entry.Message, ": ")
		if f := w.onStatement.Load(); f != nil {
			(*f)(text)
		}
		w.mu.Lock()
		defer w.mu.Unlock()
		if strings.HasPrefix(text, "begin") {
			open = new([]string)
			w.transactions = append(w.transactions, open)
		}
		if open != nil {
			*open = append(*open, text)
		}
		if text == "commit" || text == "rollback" {
			open = nil
		}
	}
}

// takeStatements empties the log, and returns the statements of the transactions in which a word occurs.
func (w *wiretap) takeStatements(word string) (statements []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, tx := range w.transactions {
		if strings.Contains(strings.Join(*tx, "\n"), word) {
			statements = append(statements, *tx...)
		}
	}
	w.transactions = nil
	return statements
}

func (w *wiretap) wrap(_ context.Context, _ *pgconn.Config, c net.Conn) (net.Conn, error) {
	return &tappedConn{Conn: c, tap: w}, nil
}

type tappedConn struct {
	net.Conn

	tap    *wiretap
	silent atomic.Bool  // writes are discarded
	stall  atomic.Int64 // the duration by which the result of the next read is delayed

	beforeRead atomic.Pointer[func()] // called once, before the next read starts, so that a deadline can interrupt that

	unsynced bool // a message of the extended protocol has been written since the last Sync
}

func (c *tappedConn) Read(p []byte) (int, error) {
	if f := c.beforeRead.Swap(nil); f != nil {
		(*f)()
	}
	n, err := c.Conn.Read(p)
	time.Sleep(time.Duration(c.stall.Swap(0)))
	return n, err
}

func (c *tappedConn) Write(p []byte) (int, error) {
	text := string(p)
	c.tap.mu.Lock()
	c.tap.writes = append(c.tap.writes, text)
	c.tap.mu.Unlock()
	if strings.Contains(text, "begin isolation level serializable") {
		if f := c.tap.onBegin.Swap(nil); f != nil {
			(*f)(c)
		}
	}
	if c.hasQueryBeforeSync(p) {
		c.tap.t.Errorf("Pgpool-II would end the session, because a simple query arrives before a Sync: %q", p)
		return 0, errors.Join(net.ErrClosed, c.Close())
	}
	if c.silent.Load() {
		return len(p), nil
	}
	return c.Conn.Write(p)
}

// hasQueryBeforeSync models the check of Pgpool-II 4.6, which Debian's version lacks. The messages that open a
// connection have no type, and begin with a zero.
func (c *tappedConn) hasQueryBeforeSync(p []byte) bool {
	const headerSize = 5
	for len(p) >= headerSize && p[0] != 0 {
		switch p[0] {
		case 'P', 'B', 'D', 'E', 'C', 'H': // Parse, Bind, Describe, Execute, Close, Flush
			c.unsynced = true
		case 'S':
			c.unsynced = false
		case 'Q':
			if c.unsynced {
				return true
			}
		}
		size := 1 + int(binary.BigEndian.Uint32(p[1:]))
		p = p[min(size, len(p)):]
	}
	return false
}

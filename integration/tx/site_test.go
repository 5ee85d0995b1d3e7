package tx

import (
	"context"
	"database/sql"
	"net"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	mysqldriver "github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	gormsqlite "github.com/libtnb/sqlite"
	"github.com/uptrace/bun/dialect/mysqldialect"
	"github.com/uptrace/bun/dialect/pgdialect"
	"github.com/uptrace/bun/dialect/sqlitedialect"
	bunschema "github.com/uptrace/bun/schema"
	gormmysql "gorm.io/driver/mysql"
	gormpostgres "gorm.io/driver/postgres"
	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/mysql"
	"github.com/capbus/gocap/storage/pgxtx"
	"github.com/capbus/gocap/storage/postgres"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

// database is one that the table of transactions runs on.
type database struct {
	name string
	make func(tb testing.TB) *site
}

func databases() []database {
	return []database{{"sqlite", onSQLite}, {"postgres", onPostgres}, {"mariadb", onMariaDB}}
}

// site is a database of a test's own, with what differs between databases.
type site struct {
	tb      testing.TB
	store   *gormstore.Store
	bus     *cap.Bus
	handled arrivals
	runs    atomic.Int64 // numbers what is done

	savepointCase sync.Mutex // see oneAtATimeOnMySQL

	db            *sql.DB // the application's pool; its connections can be cut
	gorm          func(gorm.ConnPool) gorm.Dialector
	bun           func() bunschema.Dialect
	sqlx          string          // the name of the driver
	pgx           *pgx.ConnConfig // nil: it is not PostgreSQL
	singleWriter  bool            // it has one transaction at a time
	errorAbortsTx bool            // a refused statement ends the transaction

	// Statements.
	slow      string // takes long, and can be interrupted
	backend   string // returns the connection's ID; "" without a server
	kill      string // ends that connection
	waits     string // counts whether that connection waits for a lock; "": need not be known
	deferred  string // makes the commit fail; "": there is nothing like it
	deadlocks string // says when the transaction looks for deadlocks; "": it is known at once
}

const txSchema = `CREATE TABLE orders (id VARCHAR(40) PRIMARY KEY)`

func (s *site) exec(tb testing.TB, statements ...string) {
	tb.Helper()
	for _, q := range statements {
		_, err := s.db.ExecContext(tb.Context(), q)
		harness.Must(tb, err)
	}
}

func onSQLite(tb testing.TB) *site {
	tb.Helper()
	store := harness.OpenSQLite(tb, harness.SQLitePath(tb))
	db, err := store.DB().DB()
	harness.Must(tb, err)
	s := &site{
		tb: tb, store: store, db: db, sqlx: "sqlite", singleWriter: true,
		gorm:     func(p gorm.ConnPool) gorm.Dialector { return gormsqlite.New(gormsqlite.Config{Conn: p}) },
		bun:      func() bunschema.Dialect { return sqlitedialect.New() },
		slow:     "INSERT INTO orders WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i+1 FROM n) SELECT 'slow'||i FROM n",
		deferred: "INSERT INTO child VALUES (%d)",
	}
	s.exec(tb, txSchema, "CREATE TABLE parent (n INTEGER PRIMARY KEY)",
		"CREATE TABLE child (n INTEGER REFERENCES parent(n) DEFERRABLE INITIALLY DEFERRED)")
	return s
}

func onPostgres(tb testing.TB) *site {
	tb.Helper()
	dsn := harness.NewPostgres(tb)
	store, err := postgres.Open(dsn, postgres.Config{
		MaxConns: 8, GORM: harness.QuietGORM(), Binders: []storage.TxBinder{pgxtx.Bind},
	})
	harness.Must(tb, err)
	tb.Cleanup(func() { harness.Must(tb, store.Close()) })
	cfg, err := pgx.ParseConfig(dsn)
	harness.Must(tb, err)
	cfg.Host, cfg.Port = harness.Proxy(tb, cfg.Host, cfg.Port)
	cfg.Fallbacks = nil
	s := &site{
		tb: tb, store: store, db: stdlib.OpenDB(*cfg), sqlx: "pgx", pgx: cfg, errorAbortsTx: true,
		gorm:      func(p gorm.ConnPool) gorm.Dialector { return gormpostgres.New(gormpostgres.Config{Conn: p}) },
		bun:       func() bunschema.Dialect { return pgdialect.New() },
		slow:      "SELECT pg_sleep(60)",
		backend:   "SELECT pg_backend_pid()",
		kill:      "SELECT pg_terminate_backend(%d, 10000)",
		waits:     "SELECT count(*) FROM pg_stat_activity WHERE pid = %d AND wait_event_type = 'Lock'",
		deferred:  "INSERT INTO twice VALUES (%[1]d), (%[1]d)",
		deadlocks: "SET LOCAL deadlock_timeout = '%s'",
	}
	s.db.SetMaxOpenConns(12)
	s.db.SetMaxIdleConns(12)
	tb.Cleanup(func() { harness.Must(tb, s.db.Close()) })
	s.exec(tb, txSchema, "CREATE TABLE twice (n bigint UNIQUE DEFERRABLE INITIALLY DEFERRED)",
		"CREATE TABLE locks (n bigint PRIMARY KEY, v bigint)")
	return s
}

// settles is WaitIdle for a bus that does not poll. It wakes the bus after a while, in
// case a slow commit was missed.
func (s *site) settles(tb testing.TB) {
	tb.Helper()
	defer time.AfterFunc(10*time.Second, s.bus.Wake).Stop()
	harness.WaitIdle(tb, s.store.DB())
}

// serve starts a bus that polls rarely.
func (s *site) serve(tb testing.TB) {
	tb.Helper()
	s.start(tb, memqueue.New(memqueue.Config{}), subscribe.To("order.*", func(ctx context.Context, _ harness.Order) error {
		info, _ := cap.InfoFromContext(ctx)
		s.handled.add(info.Message.Topic)
		return nil
	}, subscribe.Group("g")))
}

func (s *site) start(tb testing.TB, tr transport.Transport, subs ...subscribe.Subscription) {
	tb.Helper()
	s.bus = harness.StartBus(tb, s.store, tr, func(o *cap.Options) {
		o.Subscriptions, o.PollInterval, o.FallbackWindow = subs, harness.Never, 2*harness.Never
	})
}

func onMariaDB(tb testing.TB) *site {
	tb.Helper()
	cfg := harness.NewMariaDB(tb)
	store, err := mysql.Open(cfg.FormatDSN(), mysql.Config{MaxConns: 8, GORM: harness.QuietGORM()})
	harness.Must(tb, err)
	tb.Cleanup(func() { harness.Must(tb, store.Close()) })
	host, text, err := net.SplitHostPort(cfg.Addr)
	harness.Must(tb, err)
	port, err := strconv.ParseUint(text, 10, 16)
	harness.Must(tb, err)
	host, cut := harness.Proxy(tb, host, uint16(port))
	cfg.Addr = net.JoinHostPort(host, strconv.Itoa(int(cut)))
	connector, err := mysqldriver.NewConnector(cfg)
	harness.Must(tb, err)
	s := &site{
		tb: tb, store: store, db: sql.OpenDB(connector), sqlx: "mysql",
		gorm:    func(p gorm.ConnPool) gorm.Dialector { return gormmysql.New(gormmysql.Config{Conn: p}) },
		bun:     func() bunschema.Dialect { return mysqldialect.New() },
		slow:    "SELECT SLEEP(5) FROM (SELECT 1) AS x",
		backend: "SELECT CONNECTION_ID()",
		kill:    "KILL %d",
	}
	s.db.SetMaxOpenConns(12)
	s.db.SetMaxIdleConns(12)
	tb.Cleanup(func() { harness.Must(tb, s.db.Close()) })
	s.exec(tb, txSchema, "CREATE TABLE locks (n BIGINT PRIMARY KEY, v BIGINT)")
	return s
}

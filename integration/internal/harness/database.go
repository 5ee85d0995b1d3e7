package harness

import (
	"context"
	cryptorand "crypto/rand"
	"database/sql"
	"fmt"
	"math/rand/v2"
	"net/url"
	"path/filepath"
	"strings"
	"testing"
	"time"

	mysqldriver "github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	"gorm.io/gorm"
	"gorm.io/gorm/logger"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/mysql"
	"github.com/capbus/gocap/storage/postgres"
	"github.com/capbus/gocap/storage/sqlite"
)

// Kinds lists the SQL databases.
func Kinds() []string { return []string{"sqlite", "postgres", "mariadb"} }

// EachKind runs a parallel subtest for each of the Kinds.
func EachKind(t *testing.T, test func(t *testing.T, kind string)) {
	t.Helper()
	for _, kind := range Kinds() {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			test(t, kind)
		})
	}
}

// EachStore is EachKind with a new store.
func EachStore(t *testing.T, test func(t *testing.T, store *gormstore.Store)) {
	t.Helper()
	EachKind(t, func(t *testing.T, kind string) { t.Helper(); test(t, NewStore(t, kind)) })
}

// NewDSN creates an empty database of one of the Kinds or MongoDB, which is dropped when the test ends.
func NewDSN(tb testing.TB, kind string) string {
	tb.Helper()
	switch kind {
	case "postgres":
		return NewPostgres(tb)
	case "mariadb":
		return NewMariaDB(tb).FormatDSN()
	case MongoDB:
		return NewMongoDB(tb)
	}
	return SQLitePath(tb)
}

// NewStore opens a store on an empty database.
func NewStore(tb testing.TB, kind string) *gormstore.Store {
	tb.Helper()
	return OpenStore(tb, kind, NewDSN(tb, kind), 8)
}

// OpenStore is Open for a store that is closed when the test ends.
func OpenStore(tb testing.TB, kind, dsn string, conns int) *gormstore.Store {
	tb.Helper()
	store, err := Open(kind, dsn, conns)
	Must(tb, err)
	tb.Cleanup(func() { Must(tb, store.Close()) })
	return store
}

// Open opens a store of one of the Kinds. SQLite ignores the pool size conns.
func Open(kind, dsn string, conns int) (*gormstore.Store, error) {
	cfg := QuietGORM()
	switch kind {
	case "postgres":
		return postgres.Open(dsn, postgres.Config{MaxConns: conns, GORM: cfg})
	case "mariadb":
		return mysql.Open(dsn, mysql.Config{MaxConns: conns, GORM: cfg})
	}
	return sqlite.Open(dsn, sqlite.Config{Synchronous: "NORMAL", AllowLoss: true, BusyTimeout: BusyTimeout, GORM: cfg})
}

// QuietGORM returns a gorm configuration that logs nothing.
func QuietGORM() *gorm.Config { return &gorm.Config{Logger: logger.Discard} }

// BusyTimeout is how long a SQLite write waits for the lock, allowing for a busy
// machine.
const BusyTimeout = time.Minute

// SQLitePath returns a path for a temporary database file.
func SQLitePath(tb testing.TB) string {
	tb.Helper()
	return filepath.Join(tb.TempDir(), "shop.db")
}

// OpenSQLite opens a store that is closed when the test ends.
func OpenSQLite(tb testing.TB, path string, change ...func(*sqlite.Config)) *gormstore.Store {
	tb.Helper()
	cfg := sqlite.Config{Synchronous: "NORMAL", AllowLoss: true, BusyTimeout: BusyTimeout, GORM: QuietGORM()}
	for _, f := range change {
		f(&cfg)
	}
	store, err := sqlite.Open(path, cfg)
	Must(tb, err)
	tb.Cleanup(func() { Must(tb, store.Close()) })
	return store
}

// NewPostgres creates a database that is dropped when the test ends, and returns its
// URL.
func NewPostgres(tb testing.TB) string {
	tb.Helper()
	name := "gocap_bus_" + strings.ToLower(cryptorand.Text()[:12])
	ExecPostgres(tb, testenv.Postgres(tb), `CREATE DATABASE `+name)
	tb.Cleanup(func() { ExecPostgres(tb, testenv.Postgres(tb), `DROP DATABASE `+name+` WITH (FORCE)`) })
	u, err := url.Parse(testenv.Postgres(tb))
	Must(tb, err)
	u.Path = "/" + name
	q := u.Query()
	q.Set("connect_timeout", "60") // the default of 5 s is too short on a busy machine
	u.RawQuery = q.Encode()
	return u.String()
}

// ExecPostgres runs SQL on a new connection. It also works during cleanup.
func ExecPostgres(tb testing.TB, dsn, text string) {
	tb.Helper()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(tb.Context()), testwait.Timeout)
	defer cancel()
	conn, err := pgx.Connect(ctx, dsn)
	Must(tb, err)
	defer conn.Close(ctx) //nolint:errcheck // it is not used any more
	_, err = conn.Exec(ctx, text)
	Must(tb, err)
}

// WithSetting adds a session setting to a PostgreSQL URL.
func WithSetting(t *testing.T, dsn, name, value string) string {
	t.Helper()
	u, err := url.Parse(dsn)
	Must(t, err)
	q := u.Query()
	q.Set(name, value)
	u.RawQuery = strings.ReplaceAll(q.Encode(), "+", "%20")
	return u.String()
}

// NewMariaDB creates a database that is dropped when the test ends.
func NewMariaDB(tb testing.TB) *mysqldriver.Config {
	tb.Helper()
	cfg, err := mysqldriver.ParseDSN(testenv.MySQL(tb))
	Must(tb, err)
	cfg.Logger = &mysqldriver.NopLogger{}             // connections are cut on purpose
	name := fmt.Sprintf("gocap_tx_%x", rand.Uint64()) //nolint:gosec // it need not be secret
	admin := func(q string) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(tb.Context()), testwait.Timeout)
		defer cancel()
		connector, err := mysqldriver.NewConnector(cfg.Clone())
		Must(tb, err)
		db := sql.OpenDB(connector)
		defer db.Close() //nolint:errcheck // it is not used any more
		_, err = db.ExecContext(ctx, q)
		Must(tb, err)
	}
	admin("CREATE DATABASE " + name)
	tb.Cleanup(func() { admin("DROP DATABASE " + name) })
	database := cfg.Clone()
	database.DBName = name
	database.Timeout = time.Minute // the default of 5 s is too short on a busy machine
	return database
}

// StartPostgresWithLogin starts a server on which the given superuser needs a password. The account
// of its DSN needs none.
func StartPostgresWithLogin(tb testing.TB, user, password string) *testenv.Server {
	tb.Helper()
	server := testenv.StartPostgres(tb)
	ExecPostgres(tb, server.DSN, fmt.Sprintf(`CREATE ROLE %s SUPERUSER LOGIN PASSWORD '%s';
		DO $$ BEGIN EXECUTE format('COPY (VALUES (%%L), (%%L)) TO %%L', 'host all postgres 127.0.0.1/32 trust',
			'host all all 127.0.0.1/32 scram-sha-256', current_setting('hba_file')); END $$`, user, password))
	Must(tb, server.Restart(tb.Context()))
	return server
}

// Risks returns the texts of a storage's risks.
func Risks(store storage.Auditor) (texts []string) {
	for _, risk := range store.Risks() {
		texts = append(texts, risk.Text)
	}
	return texts
}

// IsCrashWarning reports whether a note or a line of the log is about a database that does not wait
// for the disk. Those of the tests usually do not.
func IsCrashWarning(text string) bool { return strings.Contains(text, "can lose commits in a crash") }

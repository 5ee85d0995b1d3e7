package drivers

import (
	"crypto/rand"
	"database/sql"
	"net/url"
	"path/filepath"
	"strings"
	"testing"
	"time"

	mysqldriver "github.com/go-sql-driver/mysql"
	_ "github.com/lib/pq"
	"gorm.io/driver/mysql"
	"gorm.io/driver/postgres"
	"gorm.io/driver/sqlite"
	"gorm.io/gorm"
	"gorm.io/gorm/logger"

	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
)

// driver is a name registered with database/sql.
type driver string

const (
	pgxDriver driver = "pgx"
	libpq     driver = "postgres"
	goMySQL   driver = "mysql"
	mattn     driver = "sqlite3"
)

func each(t *testing.T, f func(t *testing.T, d driver), drivers ...driver) {
	t.Helper()
	for _, d := range drivers {
		t.Run(string(d), func(t *testing.T) {
			t.Parallel()
			f(t, d)
		})
	}
}

func must(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}

func uniqueName() string { return "gocap_test_" + strings.ToLower(rand.Text()[:12]) }

// database returns the DSN of a new, empty database. It has at least one parameter.
func (d driver) database(tb testing.TB) string {
	tb.Helper()
	name := uniqueName()
	if d == mattn {
		testenv.Slow(tb)
		if err := d.pool(tb, ":memory:").PingContext(tb.Context()); err != nil && strings.Contains(err.Error(), "CGO_ENABLED=0") {
			testenv.Missing(tb, "mattn/go-sqlite3 needs cgo: install a C compiler and set CGO_ENABLED=1")
		}
		return "file:" + filepath.Join(tb.TempDir(), name) + "?_journal_mode=WAL&_synchronous=OFF"
	}
	create := func(server, dropOptions string) {
		admin := d.pool(tb, server)
		admin.SetMaxIdleConns(0)
		exec(tb, admin, "CREATE DATABASE "+name)
		tb.Cleanup(func() { exec(tb, admin, "DROP DATABASE "+name+dropOptions) })
	}
	if d == goMySQL {
		create(testenv.MySQL(tb), "")
		c, err := mysqldriver.ParseDSN(testenv.MySQL(tb))
		must(tb, err)
		c.DBName, c.Timeout = name, time.Minute
		return c.FormatDSN()
	}
	create(testenv.Postgres(tb), " WITH (FORCE)")
	u, err := url.Parse(testenv.Postgres(tb))
	must(tb, err)
	u.Path, u.RawQuery = name, strings.TrimPrefix(u.RawQuery+"&application_name=gocap", "&")
	return u.String()
}

func (d driver) pool(tb testing.TB, dsn string) *sql.DB {
	tb.Helper()
	db, err := sql.Open(string(d), dsn)
	must(tb, err)
	db.SetMaxOpenConns(8)
	db.SetMaxIdleConns(8)
	tb.Cleanup(func() { _ = db.Close() })
	return db
}

func (d driver) store(tb testing.TB, pool gorm.ConnPool) *gormstore.Store {
	tb.Helper()
	dialector := postgres.New(postgres.Config{Conn: pool})
	if d == goMySQL {
		dialector = mysql.New(mysql.Config{Conn: pool})
	}
	if d == mattn {
		dialector = sqlite.New(sqlite.Config{Conn: pool})
	}
	db, err := gorm.Open(dialector, &gorm.Config{Logger: logger.Discard})
	must(tb, err)
	s := gormstore.New(db, gormstore.Config{AllowLoss: d == mattn}) // its database does not wait for the disk
	tb.Cleanup(func() { must(tb, s.Close()) })
	return s
}

// site is a new database with the tables of a store.
type site struct {
	*gormstore.Store

	db  *sql.DB
	dsn string
}

func (d driver) site(tb testing.TB) site {
	tb.Helper()
	dsn := d.database(tb)
	db := d.pool(tb, dsn)
	s := d.store(tb, db)
	must(tb, s.Migrate(tb.Context()))
	return site{s, db, dsn}
}

// role returns the DSN of a new PostgreSQL role with the given privileges.
func (s site) role(t *testing.T, privileges string) string {
	t.Helper()
	name := uniqueName()
	exec(t, s.db, "CREATE ROLE "+name+" LOGIN PASSWORD 'secret'", "GRANT "+privileges+" TO "+name)
	t.Cleanup(func() { exec(t, s.db, "DROP OWNED BY "+name, "DROP ROLE "+name) })
	u, err := url.Parse(s.dsn)
	must(t, err)
	u.User = url.UserPassword(name, "secret")
	return u.String()
}

func (s site) publish(t *testing.T, recs ...*storage.Record) error {
	t.Helper()
	return s.DB().Transaction(func(tx *gorm.DB) error { return bind(t, s, tx).Append(t.Context(), recs...) })
}

func (s site) count(t *testing.T, from string) (n int) {
	t.Helper()
	must(t, s.db.QueryRowContext(t.Context(), "SELECT count(*) FROM "+from).Scan(&n))
	return n
}

func (s site) wantRows(t *testing.T, from string, want int) {
	t.Helper()
	if n := s.count(t, from); n != want {
		t.Errorf("%s: %d rows, want %d", from, n, want)
	}
}

func exec(tb testing.TB, db *sql.DB, statements ...string) {
	tb.Helper()
	for _, q := range statements {
		_, err := db.Exec(q)
		must(tb, err)
	}
}

func begin(t *testing.T, db *sql.DB) *sql.Tx {
	t.Helper()
	tx, err := db.BeginTx(t.Context(), nil)
	must(t, err)
	return tx
}

func bind(t *testing.T, s storage.Storage, tx any) storage.Writer {
	t.Helper()
	w, err := s.Bind(tx)
	must(t, err)
	return w
}

// records suit either box.
func records(topic string, n int) []*storage.Record {
	recs := make([]*storage.Record, n)
	for i := range recs {
		recs[i] = &storage.Record{ID: ids.New(), GivenID: true, Version: "v1", Topic: topic, Group: "g", Subscriber: "s", MessageID: rand.Text()}
	}
	return recs
}

func instance(b storage.Box) storage.Instance {
	return storage.Instance{Box: b, Version: "v1", Lease: time.Hour}
}

package drivers

import (
	"database/sql"
	"net/url"
	"strings"
	"testing"

	mysqldriver "github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/pgxstore"
	"github.com/capbus/gocap/transport/memqueue"
	"github.com/capbus/gocap/transport/sqlqueue"
	"github.com/capbus/gocap/transport/sqlqueue/mysqlqueue"
	"github.com/capbus/gocap/transport/sqlqueue/pgqueue"
)

// withOutage returns a new database, and a function that fills a pool and then cuts its connections.
func (d driver) withOutage(t *testing.T) (dsn string, outage func(*sql.DB)) {
	t.Helper()
	dsn = d.database(t)
	var host string
	if d == goMySQL {
		c, err := mysqldriver.ParseDSN(dsn)
		must(t, err)
		host = c.Addr
	} else {
		u, err := url.Parse(dsn)
		must(t, err)
		host = u.Host
	}
	hole := testenv.NewHole(t, host)
	return strings.Replace(dsn, host, hole.Addr, 1), func(db *sql.DB) {
		for range 2 { // pgx checks a connection at its second use
			conns := make([]*sql.Conn, 8)
			for i := range conns {
				var err error
				conns[i], err = db.Conn(t.Context())
				must(t, err)
			}
			for _, conn := range conns {
				must(t, conn.Close())
			}
		}
		hole.Swallow()
		hole.Drop()
		hole.Open()
	}
}

func TestStartGetsPastCutConnections(t *testing.T) {
	t.Parallel()
	each(t, func(t *testing.T, d driver) {
		t.Helper()
		dsn, outage := d.withOutage(t)
		for _, store := range []*gormstore.Store{d.store(t, d.pool(t, dsn)), harness.OpenStore(t, d.kind(), dsn, 8)} {
			db, err := store.DB().DB()
			must(t, err)
			for _, skip := range []bool{false, true} {
				bus := harness.NewBus(t, store, memqueue.New(memqueue.Config{}), harness.WithSubscriptions(), func(o *cap.Options) { o.SkipMigrations = skip })
				outage(db)
				must(t, bus.Start(t.Context()))
				harness.Stop(t, bus)
			}
		}
	}, pgxDriver, libpq, goMySQL)
}

func TestPgxStoreGetsPastCutConnections(t *testing.T) {
	t.Parallel()
	dsn, outage := pgxDriver.withOutage(t)
	pool, err := pgxpool.New(t.Context(), dsn+"&pool_max_conns=8")
	must(t, err)
	t.Cleanup(pool.Close)
	store := pgxstore.New(pool, pgxstore.Config{})
	t.Cleanup(func() { must(t, store.Close()) })
	db, err := store.DB().DB()
	must(t, err)
	bus := harness.NewBus(t, store, memqueue.New(memqueue.Config{}), harness.WithSubscriptions())
	outage(db)
	must(t, bus.Start(t.Context()))
	harness.Stop(t, bus)
}

func (d driver) kind() string {
	if d == goMySQL {
		return "mariadb"
	}
	return "postgres"
}

func TestQueueGetsPastCutConnections(t *testing.T) {
	t.Parallel()
	each(t, func(t *testing.T, d driver) {
		t.Helper()
		dsn, outage := d.withOutage(t)
		cfg := sqlqueue.Config{Driver: pgqueue.Driver(), DB: d.pool(t, dsn), RequestTimeout: harness.Never}
		if d == goMySQL {
			cfg.Driver = mysqlqueue.Driver()
		}
		queue := sqlqueue.New(cfg)
		t.Cleanup(func() { must(t, queue.Close()) })
		for range 2 { // before and after the tables exist
			outage(cfg.DB)
			must(t, queue.Check(t.Context()))
		}
	}, pgxDriver, goMySQL)
}

// Only the first caller learns of an outage from its own statement.
func TestOpenChecksItsPoolAfterACutConnection(t *testing.T) {
	t.Parallel()
	dsn, outage := pgxDriver.withOutage(t)
	db, err := harness.OpenStore(t, "postgres", dsn, 8).DB().DB()
	must(t, err)
	outage(db)
	_, _ = db.ExecContext(t.Context(), "SELECT 1")
	exec(t, db, "SELECT 1")
}

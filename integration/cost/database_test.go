package cost

import (
	"strings"
	"testing"

	mysqldriver "github.com/go-sql-driver/mysql"
	"go.mongodb.org/mongo-driver/v2/bson"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
)

// database is an empty database with a counter of its reads.
type database struct {
	open func() harness.Store
	// reads returns the counter, which is exact while no store of open is open. It counts index entries and rows.
	reads       func() int
	countsPages bool // instead
	// tidy removes what the test's own changes have left in the indexes. It may be nil.
	tidy func()
	// noise is how many reads of a whole measurement do not count as growth. It is far below one pass over a backlog.
	noise int
}

// server makes databases. Some counters belong to the whole server, so it serves one case at a time.
type server func(t *testing.T) database

// eachServer runs a test on each kind of database. The servers are its own.
func eachServer(t *testing.T, test func(t *testing.T, s server)) {
	t.Helper()
	testenv.Slow(t)
	for name, start := range map[string]func(*testing.T) server{"postgres": startPostgres, "mysql": startMySQL, "mongodb": startMongoDB, "sqlite": startSQLite} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, start(t))
		})
	}
}

func opener(t *testing.T, kind, dsn string) func() harness.Store {
	t.Helper()
	return func() harness.Store {
		store, err := harness.OpenAny(kind, dsn, 0)
		harness.Must(t, err)
		return store
	}
}

func startPostgres(t *testing.T) server {
	t.Helper()
	own := testenv.StartPostgres(t, "autovacuum=off")
	return func(t *testing.T) database {
		t.Helper()
		return postgresDatabase(t, own.DSN)
	}
}

func postgresDatabase(t *testing.T, dsn string) database {
	t.Helper()
	admin := harness.OpenStore(t, "postgres", harness.WithSetting(t, dsn, "application_name", "counter"), 0).DB()
	harness.Must(t, admin.Exec("DROP SCHEMA public CASCADE").Error)
	harness.Must(t, admin.Exec("CREATE SCHEMA public").Error)
	return database{
		open: opener(t, "postgres", dsn),
		reads: func() int {
			testwait.Eventually(t, "the sessions have ended, and so have reported their counts", func() bool {
				return harness.Int(t, admin, "SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'client backend' AND application_name <> 'counter'") == 0
			})
			return harness.Int(t, admin, "SELECT ((SELECT sum(idx_tup_read) FROM pg_stat_user_indexes) + (SELECT sum(seq_tup_read) FROM pg_stat_user_tables))::bigint")
		},
		tidy:  func() { harness.Must(t, admin.Exec("VACUUM ANALYZE cap_received, cap_published").Error) },
		noise: small, // it scans a table that has only the test's few messages
	}
}

// startMySQL starts MariaDB or MySQL, whichever the shared server is.
func startMySQL(t *testing.T) server {
	t.Helper()
	start := testenv.StartMySQL
	shared := harness.NewStore(t, "mariadb").DB()
	if strings.Contains(harness.Strings(t, shared, "SELECT VERSION()")[0], "MariaDB") {
		start = testenv.StartMariaDB
	}
	cfg, err := mysqldriver.ParseDSN(start(t).DSN)
	harness.Must(t, err)
	cfg.DBName = "mysql"
	admin := harness.OpenStore(t, "mariadb", cfg.FormatDSN(), 0).DB()
	cfg.DBName = "cost"
	return func(t *testing.T) database {
		t.Helper()
		harness.Must(t, admin.Exec("DROP DATABASE IF EXISTS cost").Error)
		harness.Must(t, admin.Exec("CREATE DATABASE cost").Error)
		reads := func() (sum int) {
			var counters []struct {
				Name  string `gorm:"column:Variable_name"`
				Value int
			}
			harness.Must(t, admin.Raw("SHOW GLOBAL STATUS WHERE Variable_name LIKE 'Handler_read%' OR Variable_name LIKE 'Handler_icp%'").Scan(&counters).Error)
			for _, c := range counters {
				if c.Name == "Handler_icp_match" { // it is also among the attempts and the reads
					c.Value = -c.Value
				}
				sum += c.Value
			}
			return sum
		}
		return database{open: opener(t, "mariadb", cfg.FormatDSN()), reads: reads}
	}
}

func startMongoDB(t *testing.T) server {
	t.Helper()
	url := harness.MongoURL(t, testenv.StartMongoDB(t).DSN, "cost")
	admin := harness.MongoDatabase(t, url)
	return func(t *testing.T) database {
		t.Helper()
		harness.Must(t, admin.Drop(t.Context()))
		reads := func() int {
			status, err := admin.RunCommand(t.Context(), bson.D{{Key: "serverStatus", Value: 1}}).Raw()
			harness.Must(t, err)
			counter := func(name string) int { return int(status.Lookup("metrics", "queryExecutor", name).AsInt64()) }
			return counter("scanned") + counter("scannedObjects")
		}
		return database{open: opener(t, harness.MongoDB, url), reads: reads}
	}
}

// with calls f with a store, which it closes afterwards.
func (db database) with(t *testing.T, f func(store harness.Store)) {
	t.Helper()
	store := db.open()
	defer func() { harness.Must(t, store.Close()) }()
	f(store)
}

// cost is what some work has read.
type cost struct{ reads, units int }

func (c cost) perUnit() float64 { return float64(c.reads) / float64(c.units) }

// cost runs f, which returns its number of messages, calls or rows.
func (db database) cost(t *testing.T, f func(store harness.Store) (units int)) (c cost) {
	t.Helper()
	if db.tidy != nil {
		db.tidy()
	}
	before := db.reads()
	db.with(t, func(store harness.Store) { c.units = f(store) })
	c.reads = db.reads() - before
	return c
}

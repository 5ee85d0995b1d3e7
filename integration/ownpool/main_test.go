// Package ownpool tests a service that brings its own *gorm.DB, runs behind a proxy, and has a DBA.
package ownpool

import (
	"testing"

	gormmysql "gorm.io/driver/mysql"
	gormpostgres "gorm.io/driver/postgres"
	"gorm.io/gorm"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/transport/memqueue"
)

func TestMain(m *testing.M) { harness.Main(m, nil) }

func TestOnMySQL(t *testing.T) {
	t.Parallel()
	testenv.RerunOnMySQL(t, "TestHandlerToleratesADuplicateBehindProxySQL", "TestIgnoredDeadlockSendsNoPhantomBehindProxySQL", "TestRoundTripsOfARequest",
		"TestColumnsThatMustAllowNull/mariadb", "TestWhatADBAMayChange", "TestSplitReadsAreRefused/mysql", "TestKeptLocksAreARiskyDefaultOnMySQL")
}

type invoice struct{ ID, Cents int64 }

// dialector takes either a DSN or a pool.
func dialector(kind, dsn string, pool gorm.ConnPool) gorm.Dialector {
	if kind == "postgres" {
		return gormpostgres.New(gormpostgres.Config{DSN: dsn, Conn: pool})
	}
	return gormmysql.New(gormmysql.Config{DSN: dsn, Conn: pool})
}

// openGORM opens a database as an application does.
func openGORM(t *testing.T, d gorm.Dialector) *gorm.DB {
	t.Helper()
	db, err := gorm.Open(d, harness.QuietGORM())
	harness.Must(t, err)
	pool, err := db.DB()
	harness.Must(t, err)
	t.Cleanup(func() { harness.Must(t, pool.Close()) })
	return db
}

// storeOn returns a store with its tables and that of invoices.
func storeOn(t *testing.T, db *gorm.DB) *gormstore.Store {
	t.Helper()
	store := gormstore.New(db, gormstore.Config{})
	t.Cleanup(func() { harness.Must(t, store.Close()) })
	return withTables(t, store)
}

func withTables(t *testing.T, store *gormstore.Store) *gormstore.Store {
	t.Helper()
	harness.Must(t, store.Migrate(t.Context()))
	harness.Must(t, store.DB().AutoMigrate(&invoice{}))
	return store
}

func newQueue() *memqueue.Queue { return memqueue.New(memqueue.Config{}) }

func exec(t *testing.T, db *gorm.DB, statements ...string) {
	t.Helper()
	for _, statement := range statements {
		harness.Must(t, db.Exec(statement).Error)
	}
}

func wantRows(t *testing.T, db *gorm.DB, from string, want int) {
	t.Helper()
	if got := harness.Int(t, db, "SELECT count(*) FROM "+from); got != want {
		t.Errorf("%d rows in %s, want %d", got, from, want)
	}
}

package mysql_test

import (
	"context"
	"database/sql"
	"encoding/hex"
	"flag"
	"strings"
	"testing"
	"time"

	driver "github.com/go-sql-driver/mysql"
	"gorm.io/gorm"
	"gorm.io/gorm/logger"

	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/internal/testkit/leaktest"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/mysql"
)

func TestMain(m *testing.M) {
	// The tests wait for the server and for leases, not for this processor.
	flag.Parse()
	if err := flag.Set("test.parallel", "8"); err != nil {
		panic(err)
	}
	_ = driver.SetLogger(&driver.NopLogger{}) // connections are cut on purpose
	leaktest.Main(m)
}

// dsn is the DSN of a database of the server, with further parameters.
func dsn(tb testing.TB, database string, params ...string) string {
	tb.Helper()
	return dsnOf(tb, testenv.MySQL(tb), database, params...)
}

// dsnOf is as dsn, on the given server.
func dsnOf(tb testing.TB, server, database string, params ...string) string {
	tb.Helper()
	c, err := driver.ParseDSN(server)
	must(tb, err)
	c.DBName = database
	text := c.FormatDSN()
	sep := "?"
	if strings.Contains(text, "?") {
		sep = "&"
	}
	for _, p := range params {
		text += sep + p
		sep = "&"
	}
	return text
}

// admin is a pool that is in no database.
func admin(tb testing.TB) *sql.DB {
	tb.Helper()
	return adminOf(tb, testenv.MySQL(tb))
}

func adminOf(tb testing.TB, server string) *sql.DB {
	tb.Helper()
	db, err := sql.Open("mysql", server)
	must(tb, err)
	tb.Cleanup(func() { must(tb, db.Close()) })
	return db
}

// newDatabase makes an empty database, whose name ends as given, and drops it at
// the end of the test.
func newDatabase(tb testing.TB, suffix string) string {
	tb.Helper()
	return databaseOf(tb, admin(tb), suffix)
}

func databaseOf(tb testing.TB, db *sql.DB, suffix string) string {
	tb.Helper()
	id := ids.New()
	name := "gocap_test_" + hex.EncodeToString(id[8:]) + suffix
	_, err := db.ExecContext(tb.Context(), "CREATE DATABASE `"+name+"` CHARACTER SET latin1")
	must(tb, err)
	tb.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(tb.Context()), time.Minute)
		defer cancel()
		_, err := db.ExecContext(ctx, "DROP DATABASE `"+name+"`")
		must(tb, err)
	})
	return name
}

func open(tb testing.TB, dsn string, change ...func(*mysql.Config)) *gormstore.Store {
	tb.Helper()
	cfg := mysql.Config{GORM: &gorm.Config{Logger: logger.Discard}}
	for _, f := range change {
		f(&cfg)
	}
	s, err := mysql.Open(dsn, cfg)
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() {
		if err := s.Close(); err != nil {
			tb.Error(err)
		}
	})
	return s
}

// newStore opens a store in a new database, with its tables.
func newStore(tb testing.TB, change ...func(*mysql.Config)) *gormstore.Store {
	tb.Helper()
	s := open(tb, dsn(tb, newDatabase(tb, "")), change...)
	must(tb, s.Migrate(tb.Context()))
	return s
}

func must(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}

// patiently repeats a call that has failed after seconds: the store gives up on a
// database that was busy for so long, also with a machine that stalled.
func patiently(call func() error) error {
	for {
		begun := time.Now()
		if err := call(); err == nil || time.Since(begun) < 4*time.Second {
			return err
		}
	}
}

// isMariaDB: MySQL has other names for some things, and no word for others.
func isMariaDB(tb testing.TB) bool {
	tb.Helper()
	var name string
	must(tb, open(tb, testenv.MySQL(tb)).DB().Raw("SELECT VERSION()").Scan(&name).Error)
	return strings.Contains(name, "MariaDB")
}

// isolation is the parameter of a DSN that sets the level.
func isolation(tb testing.TB, level string) string {
	tb.Helper()
	if isMariaDB(tb) {
		return "tx_isolation=%27" + level + "%27"
	}
	return "transaction_isolation=%27" + level + "%27"
}

package servicetest

import (
	"crypto/rand"
	"database/sql"
	"errors"
	"log/slog"
	"path/filepath"
	"strings"
	"testing"

	"github.com/go-sql-driver/mysql"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/captest"
	"github.com/capbus/gocap/examples/frameworks/internal/demo"
	"github.com/capbus/gocap/internal/testkit/examplelog"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/subscribe"
)

// Must ends the test after an error.
func Must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Database is a new database with the tables of package demo.
type Database struct {
	*gormstore.Store

	t       *testing.T
	address string
}

// NewDatabase creates one of the kind "sqlite" or "mariadb".
func NewDatabase(t *testing.T, kind string) *Database {
	t.Helper()
	address := filepath.Join(t.TempDir(), "bank.db")
	if kind == "mariadb" {
		address = newMariaDB(t)
	}
	store, err := demo.Open(address)
	Must(t, err)
	t.Cleanup(func() { Must(t, store.Close()) })
	return &Database{store, t, address}
}

func newMariaDB(t *testing.T) string {
	t.Helper()
	cfg, err := mysql.ParseDSN(testenv.MySQL(t))
	Must(t, err)
	server, err := sql.Open("mysql", cfg.FormatDSN())
	Must(t, err)
	cfg.DBName = "frameworks_" + strings.ToLower(rand.Text())
	_, err = server.Exec("CREATE DATABASE " + cfg.DBName)
	Must(t, err)
	t.Cleanup(func() {
		_, err := server.Exec("DROP DATABASE " + cfg.DBName)
		Must(t, errors.Join(err, server.Close()))
	})
	return cfg.FormatDSN()
}

func (d *Database) number(query string, args ...any) (n int) {
	d.t.Helper()
	Must(d.t, d.DB().Raw(query, args...).Scan(&n).Error)
	return n
}

// Want compares the result of a query for one number.
func (d *Database) Want(want int, query string, args ...any) {
	d.t.Helper()
	if got := d.number(query, args...); got != want {
		d.t.Errorf("%s: got %d, want %d", query, got, want)
	}
}

// StartBus starts a bus on the database in the test's own process.
func (d *Database) StartBus(subs ...subscribe.Subscription) (*cap.Bus, *examplelog.Buffer) {
	d.t.Helper()
	output := &examplelog.Buffer{}
	return captest.NewWith(d.t, func(o *cap.Options) {
		o.Storage = d.Store
		o.Logger = slog.New(slog.NewTextHandler(output, nil))
	}, subs...), output
}

package differential

import (
	"context"
	"crypto/rand"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"gorm.io/gorm"
	"gorm.io/gorm/logger"

	"github.com/capbus/gocap/internal/leaktest"
	"github.com/capbus/gocap/internal/testenv"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/mysql"
	"github.com/capbus/gocap/storage/postgres"
	"github.com/capbus/gocap/storage/sqlite"
)

func TestMain(m *testing.M) { leaktest.Main(m) }

func must(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}

// fromEnv reads a number of the environment.
func fromEnv(tb testing.TB, name string, otherwise int64) int64 {
	tb.Helper()
	text := os.Getenv(name)
	if text == "" {
		return otherwise
	}
	n, err := strconv.ParseInt(text, 10, 64)
	must(tb, err)
	return n
}

func quiet() *gorm.Config { return &gorm.Config{Logger: logger.Discard} }

// databases makes a new one of each kind, gone after the test.
func databases() map[string]func(tb testing.TB) (*gormstore.Store, error) {
	return map[string]func(tb testing.TB) (*gormstore.Store, error){
		"sqlite": func(tb testing.TB) (*gormstore.Store, error) {
			tb.Helper()
			return sqlite.Open(filepath.Join(tb.TempDir(), "alike.db"), sqlite.Config{Synchronous: "NORMAL", BusyTimeout: time.Minute, GORM: quiet()})
		},
		"postgres": func(tb testing.TB) (*gormstore.Store, error) {
			tb.Helper()
			at, err := url.Parse(testenv.Postgres(tb))
			must(tb, err)
			open := func(dsn string) (*gormstore.Store, error) { return postgres.Open(dsn, postgres.Config{GORM: quiet()}) }
			at.Path = "/" + made(tb, func() (*gormstore.Store, error) { return open(testenv.Postgres(tb)) })
			return open(at.String())
		},
		"mariadb": func(tb testing.TB) (*gormstore.Store, error) {
			tb.Helper()
			open := func(dsn string) (*gormstore.Store, error) { return mysql.Open(dsn, mysql.Config{GORM: quiet()}) }
			return open(testenv.MySQL(tb) + made(tb, func() (*gormstore.Store, error) { return open(testenv.MySQL(tb)) }))
		},
	}
}

// made returns the name of a new database of a server.
func made(tb testing.TB, server func() (*gormstore.Store, error)) string {
	tb.Helper()
	name := "gocap_alike_" + strings.ToLower(rand.Text()[:12])
	run := func(statement string) {
		s, err := server()
		must(tb, err)
		ctx, cancel := context.WithTimeout(context.WithoutCancel(tb.Context()), time.Minute)
		defer cancel()
		must(tb, s.DB().WithContext(ctx).Exec(statement).Error)
		must(tb, s.Close())
	}
	run("CREATE DATABASE " + name)
	tb.Cleanup(func() { run("DROP DATABASE " + name) })
	return name
}

package postgres_test

import (
	"context"
	"crypto/rand"
	"flag"
	"fmt"
	"net/url"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/capbus/gocap/internal/testkit/leaktest"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/postgres"
)

func must(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}

// onServer runs statements outside of the tests' own databases.
func onServer(tb testing.TB, dsn string, statements ...string) {
	tb.Helper()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(tb.Context()), 2*time.Minute)
	defer cancel()
	conn, err := pgx.Connect(ctx, dsn)
	must(tb, err)
	defer conn.Close(ctx) //nolint:errcheck // it is not used any more
	for _, q := range statements {
		_, err := conn.Exec(ctx, q)
		must(tb, err)
	}
}

// newDatabase makes a database that is dropped after the test, and returns its
// DSN with more parameters.
func newDatabase(tb testing.TB, params ...string) string {
	tb.Helper()
	name := "gocap_test_" + strings.ToLower(rand.Text()[:12])
	onServer(tb, testenv.Postgres(tb), `CREATE DATABASE `+name)
	tb.Cleanup(func() { onServer(tb, testenv.Postgres(tb), `DROP DATABASE `+name+` WITH (FORCE)`) })
	u, err := url.Parse(testenv.Postgres(tb))
	must(tb, err)
	u.Path = "/" + name
	q := u.Query()
	for _, p := range params {
		key, value, _ := strings.Cut(p, "=")
		q.Set(key, value)
	}
	u.RawQuery = q.Encode()
	return u.String()
}

// testConns keeps the tests that run at once within what a server allows.
const testConns = 8

func open(tb testing.TB, dsn string, cfg postgres.Config) *gormstore.Store {
	tb.Helper()
	if cfg.MaxConns == 0 {
		cfg.MaxConns = testConns
	}
	s, err := postgres.Open(dsn, cfg)
	must(tb, err)
	tb.Cleanup(func() { must(tb, s.Close()) })
	return s
}

// newStore makes a database, and a store with its tables.
func newStore(tb testing.TB, cfg postgres.Config, params ...string) *gormstore.Store {
	tb.Helper()
	s := open(tb, newDatabase(tb, params...), cfg)
	must(tb, s.Migrate(tb.Context()))
	return s
}

// childDSN makes this program another instance, which starts on that database.
const childDSN = "GOCAP_TEST_CHILD_DSN"

func TestMain(m *testing.M) {
	// The tests wait for the server and for leases, not for this processor.
	flag.Parse()
	if err := flag.Set("test.parallel", "8"); err != nil {
		panic(err)
	}
	if dsn := os.Getenv(childDSN); dsn != "" {
		if err := startAt(context.Background(), dsn); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return
	}
	leaktest.Main(m)
}

package drivers

import (
	"context"
	"net/url"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	mysqldriver "github.com/go-sql-driver/mysql"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/sqlite"
)

func wantReadOnly(t *testing.T, s *gormstore.Store) {
	t.Helper()
	err := s.Check(t.Context())
	// On SQLite, Check passes if it does not get a connection promptly.
	if err == nil && s.DB().Name() == "sqlite" {
		testwait.Eventually(t, "Check fails", func() bool { err = s.Check(t.Context()); return err != nil })
	}
	if err == nil || !strings.Contains(err.Error(), "cannot be written") {
		t.Errorf("Check: %v", err)
	}
	_, err = s.List(t.Context(), storage.Filter{Box: storage.Outbox}, storage.Page{Limit: 1, Content: true})
	must(t, err)
}

func TestCheckFailsOnAReadOnlyDatabase(t *testing.T) {
	t.Parallel()
	each(t, func(t *testing.T, d driver) {
		t.Helper()
		param := "&default_transaction_read_only=on"
		if d == mattn {
			param = "&mode=ro"
		}
		s := d.store(t, d.pool(t, d.site(t).dsn+param))
		must(t, s.Migrate(t.Context()))
		wantReadOnly(t, s)
	}, pgxDriver, libpq, mattn)
}

func TestCheckNeedsThePrivilegeToPublish(t *testing.T) {
	t.Parallel()
	s := pgxDriver.site(t)
	with := func(privileges string) *gormstore.Store {
		return pgxDriver.store(t, pgxDriver.pool(t, s.role(t, privileges+" ON ALL TABLES IN SCHEMA public")))
	}
	must(t, with("SELECT, INSERT").Check(t.Context()))
	wantReadOnly(t, with("SELECT, UPDATE, DELETE"))
}

func TestCheckFollowsReadOnlyOfMariaDB(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	server := testenv.StartMariaDB(t)
	admin := goMySQL.pool(t, server.DSN)
	exec(t, admin, "CREATE DATABASE shop", "CREATE USER shop IDENTIFIED BY 'secret'", "GRANT ALL ON shop.* TO shop")
	s := goMySQL.store(t, goMySQL.pool(t, "shop:secret@tcp("+server.Addr+")/shop"))
	must(t, s.Migrate(t.Context()))
	exec(t, admin, "SET GLOBAL read_only = 1")
	wantReadOnly(t, s)
	exec(t, admin, "SET GLOBAL read_only = 0")
	must(t, s.Check(t.Context()))

	// An upgrade does not stop a user who may not create the optional table.
	must(t, s.MigrateDown(t.Context(), 3))
	exec(t, admin, "REVOKE CREATE ON shop.* FROM shop")
	s = goMySQL.store(t, goMySQL.pool(t, "shop:secret@tcp("+server.Addr+")/shop"))
	must(t, s.Migrate(t.Context()))
	must(t, s.Check(t.Context()))
}

func TestCheckDoesNotWaitForTheWriterOfSQLite(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "cap.db")
	open := func() *gormstore.Store {
		s, err := sqlite.Open(path, sqlite.Config{BusyTimeout: 2 * patience})
		must(t, err)
		t.Cleanup(func() { must(t, s.Close()) })
		return s
	}
	s, other := open(), open()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	must(t, s.Migrate(ctx))
	tx, err := s.Begin(t.Context())
	must(t, err)
	must(t, s.Check(ctx))
	must(t, other.Check(ctx))
	must(t, tx.Rollback())
	must(t, other.DB().Exec("PRAGMA query_only = 1").Error)
	wantReadOnly(t, other)
}

// behindHole returns a DSN that reaches the same database through a Hole.
func behindHole(t *testing.T, d driver, dsn string) (string, *testenv.Hole) {
	t.Helper()
	var addr string
	if d == goMySQL {
		c, err := mysqldriver.ParseDSN(dsn)
		must(t, err)
		addr = c.Addr
	} else {
		u, err := url.Parse(dsn)
		must(t, err)
		addr = u.Host
	}
	hole := testenv.NewHole(t, addr)
	return strings.Replace(dsn, addr, hole.Addr, 1), hole
}

func TestSilentDatabase(t *testing.T) {
	t.Parallel()
	each(t, func(t *testing.T, d driver) {
		t.Helper()
		dsn, hole := behindHole(t, d, d.site(t).dsn)
		db := d.pool(t, dsn)
		s := gormstore.New(d.store(t, db).DB(), gormstore.Config{Closer: db})
		var wg sync.WaitGroup
		defer wg.Wait()
		defer hole.Open()
		hole.Swallow()
		wg.Go(func() { _ = s.Check(t.Context()) }) // a caller without a deadline holds up no other
		returns := func(name string, call func(context.Context) error) {
			ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
			defer cancel()
			start, result := time.Now(), make(chan error, 1)
			go func() { result <- call(ctx) }()
			select {
			case err := <-result:
				t.Logf("%s took %v: %v", name, time.Since(start), err)
				if err == nil && name != "Close" {
					t.Errorf("%s succeeded", name)
				}
			case <-time.After(patience):
				t.Errorf("%s waits for the database", name)
			}
		}
		returns("Migrate", s.Migrate)
		returns("Check", s.Check)
		returns("Join", func(ctx context.Context) error { _, err := s.Join(ctx, instance(storage.Inbox)); return err })
		returns("Close", func(context.Context) error { return s.Close() })
	}, pgxDriver, libpq, goMySQL)
}

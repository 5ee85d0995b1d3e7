package mysql_test

import (
	"database/sql"
	"errors"
	"sync"
	"testing"

	gormmysql "gorm.io/driver/mysql"

	"github.com/capbus/gocap/internal/sqltx/database/mysqltx"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/internal/sqltest"
)

// onOpenAndOwnPool runs a test on the pool of Open and on an application's own pool.
func onOpenAndOwnPool(t *testing.T, test func(*gormstore.Store, *sql.DB)) {
	t.Helper()
	for _, s := range []*gormstore.Store{newStore(t), sqltest.OnGORM(t, gormmysql.Open(dsn(t, newDatabase(t, ""))), false)} {
		must(t, s.Migrate(t.Context()))
		test(s, business(t, s))
	}
}

func TestDeadlockInASessionWithoutAutocommit(t *testing.T) {
	t.Parallel()
	onOpenAndOwnPool(t, func(s *gormstore.Store, pool *sql.DB) {
		tx := beginAt(t, s, sql.LevelDefault)
		w := sqltest.Bind(t, s, tx)
		must(t, errorOf(tx.ExecContext(t.Context(), "SET autocommit = 0")))
		ended(t, pool, tx)
		pool.SetMaxOpenConns(1) // without a free connection, MySQL inserts a placeholder for a given id
		for _, rec := range []*storage.Record{sqltest.Outgoing(0), withGivenID(), sqltest.Outgoing(0)} {
			if err := w.Append(t.Context(), rec); !errors.Is(err, storage.ErrTxDone) {
				t.Errorf("append: %v, want ErrTxDone", err)
			}
		}
		must(t, tx.Commit())
		if n := sqltest.Count(t, s, "SELECT count(*) FROM cap_published"); n != 0 {
			t.Errorf("%d messages were published", n)
		}
	})
}

func TestPublishInASessionWithoutAutocommit(t *testing.T) {
	t.Parallel()
	onOpenAndOwnPool(t, func(s *gormstore.Store, _ *sql.DB) {
		tx := beginAt(t, s, sql.LevelDefault)
		w := sqltest.Bind(t, s, tx)
		must(t, errorOf(tx.ExecContext(t.Context(), "SET autocommit = 0")))
		if errorOf(tx.ExecContext(t.Context(), "INSERT INTO business VALUES (1, 0)")) == nil {
			t.Fatal("the duplicate was inserted")
		}
		must(t, w.Append(t.Context(), sqltest.Outgoing(0)))
		if isMariaDB(t) { // there, a publish may begin the session's next transaction
			must(t, errorOf(tx.ExecContext(t.Context(), "COMMIT")))
		}
		must(t, w.Append(t.Context(), withGivenID()))
		must(t, tx.Commit())
		if n := sqltest.Count(t, s, "SELECT count(*) FROM cap_published"); n != 2 {
			t.Errorf("%d messages were published, want 2", n)
		}
	})
}

// This test fails if a new version of Go or of the driver renames a field that is read by reflection.
func TestAutocommitIsReadFromTheDriver(t *testing.T) {
	t.Parallel()
	onOpenAndOwnPool(t, func(s *gormstore.Store, _ *sql.DB) {
		tx := beginAt(t, s, sql.LevelDefault)
		var other sync.WaitGroup
		other.Go(func() { // the race detector checks these reads
			for range 100 {
				new(mysqltx.Prober).ReportsAutocommit(t.Context(), tx)
			}
		})
		defer other.Wait()
		for setting, want := range map[string]bool{"SET autocommit = 0": false, "SET autocommit = 1": true} {
			must(t, errorOf(tx.ExecContext(t.Context(), setting)))
			if got := new(mysqltx.Prober).ReportsAutocommit(t.Context(), tx); got != want {
				t.Errorf("after %s: %t", setting, got)
			}
		}
		must(t, tx.Rollback())
	})
}

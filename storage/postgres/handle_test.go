package postgres_test

import (
	"context"
	"database/sql"
	"errors"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"gorm.io/gorm"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/internal/sqltest"
	"github.com/capbus/gocap/storage/postgres"
)

// eachStore runs a test on the stores that differ in how they know of the end of
// a transaction.
func eachStore(t *testing.T, f func(t *testing.T, s *gormstore.Store)) {
	t.Helper()
	stores := map[string]func(t *testing.T) *gormstore.Store{
		"opened": func(t *testing.T) *gormstore.Store { t.Helper(); return newStore(t, quiet()) },
		"ordinary": func(t *testing.T) *gormstore.Store {
			t.Helper()
			s := onPool(t, newDatabase(t), gormstore.Config{})
			must(t, s.Migrate(t.Context()))
			return s
		},
		"ordinary, prepared": func(t *testing.T) *gormstore.Store {
			t.Helper()
			base := onPool(t, newDatabase(t), gormstore.Config{})
			must(t, base.Migrate(t.Context()))
			s := gormstore.New(base.DB().Session(&gorm.Session{PrepareStmt: true}), gormstore.Config{})
			t.Cleanup(func() { must(t, s.Close()) })
			return s
		},
	}
	for name, open := range stores {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := open(t)
			sqltest.Exec(t, s, `CREATE TABLE x (a int)`)
			f(t, s)
		})
	}
}

// A handler that ends its transaction, or lets a statement in it fail, is not settled as
// succeeded, whether or not it returns an error. In a nested transaction a statement may fail.
func TestHandlerEndingItsTransactionDoesNotSucceed(t *testing.T) {
	t.Parallel()
	inner := func(tx *gorm.DB) {
		_ = tx.Transaction(func(tx *gorm.DB) error { return tx.Exec("SELECT 1/0").Error })
	}
	exec := func(text string) func(*gorm.DB) { return func(tx *gorm.DB) { tx.Session(&gorm.Session{}).Exec(text) } }
	eachStore(t, func(t *testing.T, s *gormstore.Store) {
		t.Helper()
		for name, c := range map[string]struct {
			then func(*gorm.DB)
			done bool
			rows int // that stay
		}{
			"nothing":           {func(*gorm.DB) {}, true, 1},
			"inner":             {inner, true, 1},
			"divide":            {exec("SELECT 1/0"), false, 0},
			"no table":          {exec("SELECT * FROM nowhere"), false, 0},
			"commit":            {exec("COMMIT"), false, 0},
			"rollback":          {exec("ROLLBACK"), false, 0},
			"divide and commit": {func(tx *gorm.DB) { exec("SELECT 1/0")(tx); exec("COMMIT")(tx) }, false, 0},
			"terminated":        {exec("SELECT pg_terminate_backend(pg_backend_pid())"), false, 0},
		} {
			sqltest.Exec(t, s, "TRUNCATE x")
			err := sqltest.Handle(t, s, gormstore.Handle(func(_ context.Context, tx *gorm.DB, msg int) error {
				must(t, tx.Exec("INSERT INTO x VALUES (?)", msg).Error)
				c.then(tx)
				return nil
			}))
			if (err == nil) != c.done {
				t.Errorf("%s: %v", name, err)
			}
			if n := sqltest.Count(t, s, "SELECT count(*) FROM x"); n != c.rows {
				t.Errorf("%s: %d rows", name, n)
			}
			if err != nil && name != "terminated" && !errors.Is(err, storage.ErrTxDone) {
				t.Errorf("%s is not ErrTxDone: %v", name, err)
			}
		}
	})
}

func TestTransactionsKeepTheDefaultIsolation(t *testing.T) {
	t.Parallel()
	for _, level := range []string{"serializable", "repeatable read"} {
		dsn := newDatabase(t)
		u, err := pgx.ParseConfig(dsn)
		must(t, err)
		onServer(t, dsn, `ALTER DATABASE `+u.Database+` SET default_transaction_isolation = '`+level+`'`)
		s := open(t, dsn, quiet())
		must(t, s.Migrate(t.Context()))
		sqltest.Exercise(t, s)
		for chosen, want := range map[sql.IsolationLevel]string{sql.LevelDefault: level, sql.LevelReadCommitted: "read committed"} {
			tx, err := s.Begin(storage.ContextWithIsolation(t.Context(), chosen))
			must(t, err)
			var got string
			must(t, tx.Value().(*gorm.DB).Raw(`SHOW transaction_isolation`).Row().Scan(&got))
			must(t, tx.Rollback())
			if got != want {
				t.Errorf("with %s, a handler works in %s, want %s", chosen, got, want)
			}
		}
	}
}

func TestHandlersWorkInTheInboxTransaction(t *testing.T) {
	t.Parallel()
	eachStore(t, sqltest.Handlers)
}

func TestContextBoundsATransactionsLife(t *testing.T) {
	t.Parallel()
	sqltest.CancelledTx(t, newStore(t, quiet()))
}

func TestTransactionEndIsReported(t *testing.T) {
	t.Parallel()
	sqltest.EndNotified(t, newStore(t, quiet()), false)
}

// A store without a binder for pgx refuses a pgx transaction with an error that names the
// binder.
func TestMissingBinderErrorNamesPgxBinder(t *testing.T) {
	t.Parallel()
	s := open(t, "postgres://nobody@127.0.0.1:1/none", postgres.Config{})
	for tx, want := range map[any]bool{&pgxpool.Tx{}: true, 5: false} {
		if _, err := s.Bind(tx); err == nil || strings.Contains(err.Error(), "pgxtx.Bind") != want {
			t.Errorf("%T: %v; it names pgxtx.Bind: want %t", tx, err, want)
		}
	}
}

package mysql_test

import (
	"context"
	"database/sql"
	"errors"
	"testing"

	gormmysql "gorm.io/driver/mysql"
	"gorm.io/gorm"

	"github.com/capbus/gocap/internal/sqltx/database/mysqltx"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/internal/sqltest"
)

// Without autocommit, a session keeps a savepoint even after its transaction has ended.
func TestDeadlockOnAnotherPoolWithoutAutocommit(t *testing.T) {
	t.Parallel()
	database := newDatabase(t, "")
	s := open(t, dsn(t, database))
	must(t, s.Migrate(t.Context()))
	business(t, s)
	sessions := []string{"autocommit=1"}
	if !isMariaDB(t) { // only MySQL's publish depends on the probe
		sessions = append(sessions, "autocommit=0")
	}
	for _, params := range sessions {
		pool := adminOf(t, dsn(t, database, params))
		tx, err := pool.BeginTx(t.Context(), nil)
		must(t, err)
		must(t, sqltest.Bind(t, s, tx).Append(t.Context(), sqltest.Outgoing(0)))
		must(t, tx.Rollback())
		tx, err = pool.BeginTx(t.Context(), nil)
		must(t, err)
		ended(t, pool, tx)
		for _, as := range []any{tx, sqltest.ExecOnly(tx)} {
			if err := sqltest.Bind(t, s, as).Append(t.Context(), sqltest.Outgoing(0)); !errors.Is(err, storage.ErrTxDone) {
				t.Errorf("%s: append on a %T: %v, want ErrTxDone", params, as, err)
			}
		}
		must(t, tx.Commit())
	}
	if n := sqltest.Count(t, s, "SELECT count(*) FROM cap_published"); n != 0 {
		t.Errorf("%d messages were published", n)
	}
}

// MySQL cannot prepare a SAVEPOINT.
func TestPublishInATransactionThatPreparesEverything(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	db, err := gorm.Open(gormmysql.New(gormmysql.Config{Conn: sqltest.Pool(t, s)}), &gorm.Config{PrepareStmt: true})
	must(t, err)
	tx := db.Begin().Session(&gorm.Session{PrepareStmt: true})
	defer tx.Rollback()
	w := sqltest.Bind(t, s, tx)
	must(t, w.Append(t.Context(), sqltest.Outgoing(0)))
	must(t, tx.Exec("COMMIT").Error)
	if err := w.Append(t.Context(), sqltest.Outgoing(0)); !errors.Is(err, storage.ErrTxDone) {
		t.Errorf("append after the commit: %v, want ErrTxDone", err)
	}
}

// interruptedTx acts as if another goroutine released an earlier savepoint during the probe.
type interruptedTx struct{ tx *sql.Tx }

func (i interruptedTx) Commit() error { return i.tx.Commit() }

func (i interruptedTx) Rollback() error { return i.tx.Rollback() }

func (i interruptedTx) ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error) {
	if query == mysqltx.CheckProbe {
		if _, err := i.tx.ExecContext(ctx, "RELEASE SAVEPOINT mine"); err != nil {
			return nil, err
		}
	}
	return i.tx.ExecContext(ctx, query, args...)
}

func TestPublishSurvivesTheLossOfItsSavepoint(t *testing.T) {
	t.Parallel()
	address := dsn(t, newDatabase(t, ""))
	s := open(t, address)
	must(t, s.Migrate(t.Context()))
	tx, err := adminOf(t, address).BeginTx(t.Context(), nil)
	must(t, err)
	defer tx.Rollback()
	must(t, errorOf(tx.ExecContext(t.Context(), "SAVEPOINT mine")))
	must(t, sqltest.Bind(t, s, interruptedTx{tx}).Append(t.Context(), sqltest.Outgoing(0)))
	if n := countIn(t, tx); n != 1 {
		t.Errorf("%d messages, want 1", n)
	}
}

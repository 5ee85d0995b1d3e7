package sqlite_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"testing"

	"gorm.io/gorm"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/internal/sqltest"
)

func begin(tb testing.TB, s *gormstore.Store) *sql.Tx {
	tb.Helper()
	tx, err := s.DB().ConnPool.(gorm.TxBeginner).BeginTx(tb.Context(), nil)
	must(tb, err)
	tb.Cleanup(func() { _ = tx.Rollback() })
	return tx
}

// TestStatementsAreKept: connections keep what was run prepared, so it must see
// a schema that has changed, and run beside itself.
func TestStatementsAreKept(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	exec := func(text string, args ...any) { t.Helper(); must(t, s.DB().Exec(text, args...).Error) }
	exec("CREATE TABLE x (a)")
	for i := range 3 {
		exec("INSERT INTO x VALUES (?)", i)
	}
	tx := begin(t, s)
	all := func(tx *sql.Tx, each func(a int)) {
		t.Helper()
		rows, err := tx.QueryContext(t.Context(), "SELECT * FROM x ORDER BY 1")
		must(t, err)
		defer rows.Close()
		for rows.Next() {
			var a int
			must(t, rows.Scan(&a))
			each(a)
		}
		must(t, rows.Err())
	}
	var seen []int
	all(tx, func(a int) { all(tx, func(b int) { seen = append(seen, 10*a+b) }) })
	if fmt.Sprint(seen) != "[0 1 2 10 11 12 20 21 22]" {
		t.Errorf("within itself: %v", seen)
	}
	must(t, tx.Commit())
	exec("ALTER TABLE x ADD COLUMN b DEFAULT 7")
	for range 2 {
		tx := begin(t, s)
		var a, b int
		must(t, tx.QueryRowContext(t.Context(), "SELECT * FROM x ORDER BY 1").Scan(&a, &b))
		must(t, tx.Commit())
		if b != 7 {
			t.Errorf("the new column is %d", b)
		}
	}
	exec("DROP TABLE x")
	if err := s.DB().Exec("INSERT INTO x VALUES (?)", 1).Error; err == nil {
		t.Error("inserted into a table that is gone")
	}
	exec("CREATE TABLE x (a)")
	exec("INSERT INTO x VALUES (?)", 1)
}

// TestManyStatements: those that were not used for long are evicted.
func TestManyStatements(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	must(t, s.DB().Exec("CREATE TABLE x (a)").Error)
	for range 2 {
		for i := range 300 {
			must(t, s.DB().Exec(fmt.Sprintf("INSERT INTO x VALUES (%d + ?)", i), 1).Error)
		}
	}
	long := "INSERT INTO x VALUES " + strings.Repeat("(1),", 5000) + "(1)"
	must(t, errors.Join(s.DB().Exec(long).Error, s.DB().Exec(long).Error))
	if n := sqltest.Count(t, s, "SELECT count(*) FROM x"); n != 600+2*5001 {
		t.Errorf("%d rows", n)
	}
}

// TestTransactionEndedByRawSQLIsReported: whether it is still there need not be asked
// of SQLite where only statements ran that cannot end it.
func TestTransactionEndedByRawSQLIsReported(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	must(t, s.DB().Exec("CREATE TABLE x (a)").Error)
	exec := func(texts ...string) func(tx *sql.Tx) error {
		return func(tx *sql.Tx) error {
			for _, text := range texts {
				if _, err := tx.ExecContext(t.Context(), text); err != nil {
					return err
				}
			}
			return nil
		}
	}
	query := func(tx *sql.Tx) error {
		rows, err := tx.QueryContext(t.Context(), "COMMIT")
		if err != nil {
			return err
		}
		defer rows.Close()
		return rows.Err()
	}
	prepared := func(run func(*sql.Stmt) error) func(tx *sql.Tx) error {
		return func(tx *sql.Tx) error {
			stmt, err := tx.PrepareContext(t.Context(), "COMMIT")
			if err != nil {
				return err
			}
			defer stmt.Close() //nolint:errcheck // of no matter here
			return run(stmt)
		}
	}
	for name, end := range map[string]func(tx *sql.Tx) error{
		"commit":        exec("COMMIT"),
		"end":           exec("  end transaction ;"),
		"rollback":      exec("INSERT INTO x VALUES (1)", "ROLLBACK"),
		"behind others": exec("INSERT INTO x VALUES (1); COMMIT"),
		"a comment":     exec("/* INSERT */ COMMIT"),
		"savepoints":    exec("SAVEPOINT a", "RELEASE a", "COMMIT"),
		"query":         query,
		"prepared":      prepared(func(stmt *sql.Stmt) error { _, err := stmt.ExecContext(t.Context()); return err }),
		"prepared rows": prepared(func(stmt *sql.Stmt) error {
			rows, err := stmt.QueryContext(t.Context())
			if err != nil {
				return err
			}
			defer rows.Close()
			return rows.Err()
		}),
	} {
		for range 2 { // also once all is kept
			tx := begin(t, s)
			w := sqltest.Bind(t, s, tx)
			must(t, w.Append(t.Context(), sqltest.Outgoing(0)))
			must(t, end(tx))
			if err := w.Append(t.Context(), sqltest.Outgoing(0)); !errors.Is(err, storage.ErrTxDone) {
				t.Errorf("%s: append to a transaction that is over: %v", name, err)
			}
			_ = tx.Rollback()
		}
	}
	// What cannot end it does not make it over.
	tx := begin(t, s)
	must(t, exec("SAVEPOINT a", "INSERT INTO x VALUES (1)", "ROLLBACK TO a", "RELEASE a", "PRAGMA foreign_keys", "CREATE TABLE y (a)")(tx))
	w := sqltest.Bind(t, s, tx)
	must(t, w.Append(t.Context(), sqltest.Outgoing(0)))
	must(t, tx.Commit())
}

// TestCancelledBeginStartsNoTransaction: the end of the context may meet a BEGIN at
// any moment, and the connection is whole afterwards.
func TestCancelledBeginStartsNoTransaction(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	must(t, s.DB().Exec("CREATE TABLE x (a)").Error)
	pool := s.DB().ConnPool.(gorm.TxBeginner)
	for range 300 {
		ctx, cancel := context.WithCancel(t.Context())
		go cancel()
		if tx, err := pool.BeginTx(ctx, nil); err == nil {
			_, _ = tx.ExecContext(ctx, "INSERT INTO x VALUES (1)")
			_ = tx.Rollback()
		}
		cancel()
		must(t, s.DB().Transaction(func(tx *gorm.DB) error { return tx.Exec("DELETE FROM x WHERE a = 2").Error }))
	}
	if n := sqltest.Count(t, s, "SELECT count(*) FROM x"); n != 0 {
		t.Errorf("%d rows of transactions that were rolled back", n)
	}
}

package ctxpool_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"testing"

	"github.com/capbus/gocap/internal/sqltx/tx/ctxpool"
)

var errSyntax = errors.New("syntax error")

// countingDriver is a connector, its connections and their statements. It counts the statements that it prepares.
type countingDriver struct {
	driver.Connector
	driver.Conn
	driver.Stmt

	prepared int
}

func (d *countingDriver) Connect(context.Context) (driver.Conn, error) { return d, nil }
func (*countingDriver) Close() error                                   { return nil }

func (d *countingDriver) Prepare(query string) (driver.Stmt, error) {
	if query == "invalid" {
		return nil, errSyntax
	}
	d.prepared++
	return d, nil
}

func (*countingDriver) ExecContext(context.Context, string, []driver.NamedValue) (driver.Result, error) {
	return driver.RowsAffected(1), nil
}

func TestStatementIsPreparedOnceOnTheRealPool(t *testing.T) {
	t.Parallel()
	counter := &countingDriver{}
	pool := sql.OpenDB(counter)
	defer func() { _ = pool.Close() }()
	db := ctxpool.Open(ctxpool.Backend{Pool: pool})
	defer func() { _ = db.Close() }()

	run := func(query string) error {
		stmt, err := db.PrepareContext(t.Context(), query)
		if err != nil {
			return err
		}
		defer func() { _ = stmt.Close() }()
		for range 5 {
			if _, err := stmt.ExecContext(t.Context()); err != nil {
				return err
			}
		}
		return nil
	}
	if err := run("DELETE FROM items"); err != nil || counter.prepared != 1 {
		t.Errorf("five calls have prepared the statement %d times, want 1; error %v", counter.prepared, err)
	}
	for range 2 {
		if err := run("invalid"); !errors.Is(err, errSyntax) {
			t.Errorf("an invalid statement gives %v, want %v", err, errSyntax)
		}
	}
}

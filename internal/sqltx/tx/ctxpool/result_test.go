package ctxpool_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"testing"
	"time"

	"github.com/capbus/gocap/internal/sqltx/tx/ctxpool"
)

// resultDriver returns one result for every statement.
type resultDriver struct {
	countingDriver

	result driver.Result
}

func (d *resultDriver) Connect(context.Context) (driver.Conn, error) { return d, nil }

func (d *resultDriver) ExecContext(context.Context, string, []driver.NamedValue) (driver.Result, error) {
	return d.result, nil
}

func TestResultIsReadWhileItsRealConnectionIsBusy(t *testing.T) {
	t.Parallel()
	pool := sql.OpenDB(&resultDriver{result: driver.RowsAffected(3)})
	defer func() { _ = pool.Close() }()
	db := ctxpool.Open(ctxpool.Backend{Pool: pool})
	defer func() { _ = db.Close() }()
	result, err := db.ExecContext(t.Context(), "DELETE FROM items")
	if err != nil {
		t.Fatal(err)
	}
	next, err := pool.Conn(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = next.Close() }()

	read := make(chan struct{})
	err = next.Raw(func(any) error { // it locks the connection, as a statement does
		go func() {
			defer close(read)
			if n, err := result.RowsAffected(); n != 3 || err != nil {
				t.Errorf("RowsAffected returns %d and %v, want 3", n, err)
			}
			if _, err := result.LastInsertId(); err == nil {
				t.Error("LastInsertId does not return the driver's error")
			}
		}()
		select {
		case <-read:
			return nil
		case <-time.After(30 * time.Second):
			return context.DeadlineExceeded
		}
	})
	<-read
	if err != nil {
		t.Errorf("the result waits for the connection's next user: %v", err)
	}
}

func TestDriverMayReturnNoResult(t *testing.T) {
	t.Parallel()
	pool := sql.OpenDB(&resultDriver{})
	defer func() { _ = pool.Close() }()
	db := ctxpool.Open(ctxpool.Backend{Pool: pool})
	defer func() { _ = db.Close() }()
	if _, err := db.ExecContext(t.Context(), "-- only a comment"); err != nil {
		t.Error(err)
	}
}

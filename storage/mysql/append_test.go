package mysql_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/internal/sqltest"
	"github.com/capbus/gocap/storage/mysql"
)

// blocked is a transaction that has published a message, and a second one that
// is to publish the same.
func blocked(t *testing.T, s storage.Storage, pool *sql.DB, rec *storage.Record) (first, second *sql.Tx, w storage.Writer) {
	t.Helper()
	first, err := pool.BeginTx(t.Context(), nil)
	must(t, err)
	fw, err := s.Bind(first)
	must(t, err)
	must(t, fw.Append(t.Context(), rec))
	second, err = pool.BeginTx(t.Context(), nil)
	must(t, err)
	_, err = second.ExecContext(t.Context(), "INSERT INTO business VALUES (1)")
	must(t, err)
	w, err = s.Bind(second)
	must(t, err)
	return first, second, w
}

// An Append that is cut short costs the transaction: nothing of it is committed.
func TestInterruptedAppendCommitsNothing(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	must(t, s.DB().Exec("CREATE TABLE business (id INT PRIMARY KEY)").Error)
	pool := sqltest.Pool(t, s)
	rec := sqltest.Outgoing(0)
	rec.GivenID = true
	first, second, w := blocked(t, s, pool, rec)
	var connection int
	must(t, second.QueryRowContext(t.Context(), "SELECT CONNECTION_ID()").Scan(&connection))
	waits := "SELECT COUNT(*) FROM information_schema.innodb_trx WHERE trx_mysql_thread_id = %d AND trx_state = 'LOCK WAIT'"
	if !isMariaDB(t) { // MySQL cannot show a transaction with bytes in its statement
		waits = "SELECT COUNT(*) FROM performance_schema.data_lock_waits WHERE requesting_thread_id = PS_THREAD_ID(%d)"
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	appended := make(chan error, 1)
	go func() { appended <- w.Append(ctx, rec) }()
	// A context that ends before the server has the statement cuts nothing.
	for waiting := 0; waiting == 0; {
		time.Sleep(150 * time.Millisecond) // InnoDB refreshes the table only after 100 ms without a reader
		waiting = sqltest.Count(t, s, fmt.Sprintf(waits, connection))
	}
	cancel()
	if err := <-appended; !errors.Is(err, context.Canceled) {
		t.Errorf("append that is cut short: %v", err)
	}
	if err := second.Commit(); err == nil {
		t.Error("the transaction was committed")
	}
	must(t, first.Commit())
	if n := sqltest.Count(t, s, "SELECT count(*) FROM business"); n != 0 {
		t.Errorf("%d rows of it are there", n)
	}
}

// An Append that waits too long for a lock fails alone; the transaction goes on.
func TestAppendLockTimeoutKeepsTransactionOpen(t *testing.T) {
	t.Parallel()
	s := open(t, dsn(t, newDatabase(t, ""), "innodb_lock_wait_timeout=1"))
	must(t, s.Migrate(t.Context()))
	must(t, s.DB().Exec("CREATE TABLE business (id INT PRIMARY KEY)").Error)
	pool := sqltest.Pool(t, s)
	rec := sqltest.Outgoing(0)
	rec.GivenID = true
	first, second, w := blocked(t, s, pool, rec)
	if err := w.Append(t.Context(), rec); err == nil || errors.Is(err, storage.ErrTxDone) || errors.Is(err, storage.ErrDuplicate) {
		t.Errorf("append that waits too long: %v", err)
	}
	must(t, first.Commit())
	if err := w.Append(t.Context(), rec); !errors.Is(err, storage.ErrDuplicate) {
		t.Errorf("append after that: %v, want ErrDuplicate", err)
	}
	must(t, w.Append(t.Context(), sqltest.Outgoing(0)))
	must(t, second.Commit())
	if n := sqltest.Count(t, s, "SELECT count(*) FROM cap_published JOIN business"); n != 2 {
		t.Errorf("%d messages, want both", n)
	}
}

// TestPublishNeedsNoOtherConnection, on a pool of one, in a store that has done
// nothing yet.
func TestPublishNeedsNoOtherConnection(t *testing.T) {
	t.Parallel()
	database := newDatabase(t, "")
	must(t, open(t, dsn(t, database)).Migrate(t.Context()))
	s := open(t, dsn(t, database))
	pool := sqltest.Pool(t, s)
	pool.SetMaxOpenConns(1)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	tx, err := pool.BeginTx(ctx, nil)
	must(t, err)
	w := sqltest.Bind(t, s, tx)
	must(t, w.Append(ctx, sqltest.Outgoing(0), sqltest.Outgoing(0)))
	must(t, tx.Commit())
}

// TestPublishUsesCachedServerSettingsIfTransactionCannotBeQueried: what is known of the server then
// is what the store has asked before.
func TestPublishUsesCachedServerSettingsIfTransactionCannotBeQueried(t *testing.T) {
	t.Parallel()
	database := newDatabase(t, "")
	must(t, open(t, dsn(t, database)).Migrate(t.Context()))
	s := open(t, dsn(t, database), func(c *mysql.Config) { c.AllowLoss = true }) // or the first Append would ask for the durability
	pool := sqltest.Pool(t, s)
	large := sqltest.Outgoing(0)
	large.Body = make([]byte, 3<<20)
	for _, asked := range []bool{false, true} {
		if asked {
			must(t, s.Check(t.Context()))
		}
		tx, err := pool.BeginTx(t.Context(), nil)
		must(t, err)
		w := sqltest.Bind(t, s, sqltest.ExecOnly(tx))
		must(t, w.Append(t.Context(), sqltest.Outgoing(0)))
		if err := w.Append(t.Context(), large); (err == nil) != asked {
			t.Errorf("append of 3 MiB, the server was asked %t: %v", asked, err)
		}
		must(t, tx.Commit())
	}
}

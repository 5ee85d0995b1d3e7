package mysql_test

import (
	"database/sql"
	"errors"
	"testing"
	"time"

	driver "github.com/go-sql-driver/mysql"
	gormmysql "gorm.io/driver/mysql"
	"gorm.io/gorm"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/internal/sqltest"
)

// ended is a transaction that the server has ended for a deadlock, and whose
// owner has not looked at the error.
func ended(t *testing.T, pool *sql.DB, tx *sql.Tx) {
	t.Helper()
	const deadlock = 1213
	change := func(tx *sql.Tx, from, to int) error {
		_, err := tx.ExecContext(t.Context(), "UPDATE business SET v = v + 1 WHERE id BETWEEN ? AND ?", from, to)
		return err
	}
	other, err := pool.BeginTx(t.Context(), nil)
	must(t, err)
	defer func() { must(t, other.Rollback()) }()
	must(t, change(other, 2, 5)) // the one that has changed less is the victim
	must(t, change(tx, 1, 1))
	waited := make(chan error, 1)
	go func() { waited <- change(tx, 2, 2) }()
	must(t, change(other, 1, 1))
	var answer *driver.MySQLError
	if err := <-waited; !errors.As(err, &answer) || answer.Number != deadlock {
		t.Fatalf("the victim of the deadlock: %v", err)
	}
}

func business(t *testing.T, s *gormstore.Store) *sql.DB {
	t.Helper()
	for _, q := range []string{
		"CREATE TABLE business (id INT PRIMARY KEY, v INT NOT NULL)",
		"INSERT INTO business VALUES (1, 0), (2, 0), (3, 0), (4, 0), (5, 0)",
	} {
		must(t, s.DB().Exec(q).Error)
	}
	pool := sqltest.Pool(t, s)
	return pool
}

// TestPublishAfterADeadlock that the caller overlooked: what he writes is
// committed piece by piece, but no message.
func TestPublishAfterADeadlock(t *testing.T) {
	t.Parallel()
	sessions := []string{"interpolateParams=true", "interpolateParams=false", "sql_mode=%27%27"}
	if !isMariaDB(t) { // only MySQL's publish depends on the probe
		sessions = append(sessions, "autocommit=0")
	}
	for _, params := range sessions {
		database := newDatabase(t, "")
		must(t, open(t, dsn(t, database)).Migrate(t.Context()))
		business(t, open(t, dsn(t, database)))
		s := open(t, dsn(t, database, params)) // it has not asked the server anything
		pool := sqltest.Pool(t, s)
		given := sqltest.Outgoing(0)
		given.GivenID = true
		for _, recs := range [][]*storage.Record{{sqltest.Outgoing(0)}, {sqltest.Outgoing(0), sqltest.Outgoing(0)}, {given, sqltest.Outgoing(0)}} {
			tx, err := pool.BeginTx(t.Context(), nil)
			must(t, err)
			var writers []storage.Writer
			for _, as := range []any{sqltest.ExecOnly(tx), tx} { // the mute one first: then nothing is known of the server
				w := sqltest.Bind(t, s, as)
				writers = append(writers, w)
			}
			ended(t, pool, tx)
			for _, w := range writers {
				if err := w.Append(t.Context(), recs...); !errors.Is(err, storage.ErrTxDone) {
					t.Errorf("%s: append of %d after a deadlock: %v, want ErrTxDone", params, len(recs), err)
				}
			}
			must(t, tx.Commit())
		}
		if n := sqltest.Count(t, s, "SELECT count(*) FROM cap_published"); n != 0 {
			t.Errorf("%s: %d messages were published", params, n)
		}
	}
}

// A deadlock in Append itself ends the transaction, and says so.
func TestDeadlockInAppendEndsTransaction(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	pool := business(t, s)
	given := sqltest.Outgoing(0)
	given.GivenID = true
	tx, err := pool.BeginTx(t.Context(), nil)
	must(t, err)
	w := sqltest.Bind(t, s, tx)
	other, err := pool.BeginTx(t.Context(), nil)
	must(t, err)
	defer func() { must(t, other.Rollback()) }()
	ow, err := s.Bind(other)
	must(t, err)
	must(t, ow.Append(t.Context(), given))
	_, err = other.ExecContext(t.Context(), "UPDATE business SET v = 1 WHERE id > 1")
	must(t, err)
	_, err = tx.ExecContext(t.Context(), "UPDATE business SET v = 1 WHERE id = 1")
	must(t, err)
	done := make(chan error, 1)
	go func() { done <- w.Append(t.Context(), given) }()
	_, err = other.ExecContext(t.Context(), "UPDATE business SET v = 1 WHERE id = 1")
	must(t, err)
	if err := <-done; !errors.Is(err, storage.ErrTxDone) {
		t.Errorf("append as the victim of a deadlock: %v, want ErrTxDone", err)
	}
	must(t, tx.Rollback())
}

// TestSettleAfterADeadlock that the handler overlooked fails, and nothing of the
// message is final.
func TestSettleAfterADeadlock(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	pool := business(t, s)
	m := sqltest.Join(t, s, storage.Inbox)
	rec := sqltest.Incoming("1")
	_, err := m.Accept(t.Context(), rec)
	must(t, err)
	tx, err := s.Begin(t.Context())
	must(t, err)
	ended(t, pool, tx.Value().(*gorm.DB).Statement.ConnPool.(*sql.Tx))
	err = tx.Settle(t.Context(), m, storage.Outcome{ID: rec.ID, Kind: storage.Succeed, After: time.Hour})
	if !errors.Is(err, storage.ErrTxDone) {
		t.Errorf("settle after a deadlock: %v, want ErrTxDone", err)
	}
	must(t, tx.Rollback())
	if got := sqltest.Due(t, m, sqltest.InboxQuery(5)); len(got) != 1 {
		t.Errorf("%d rows are due, want the one", len(got))
	}
}

// TestPublishAfterRawCommitIsRefused: after a COMMIT past the library the next publish
// is refused.
func TestPublishAfterRawCommitIsRefused(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	err := s.DB().Transaction(func(tx *gorm.DB) error {
		must(t, tx.Exec("COMMIT").Error)
		w := sqltest.Bind(t, s, tx)
		return w.Append(t.Context(), sqltest.Outgoing(0))
	})
	if !errors.Is(err, storage.ErrTxDone) {
		t.Errorf("append after COMMIT: %v, want ErrTxDone", err)
	}
	if n := sqltest.Count(t, s, "SELECT count(*) FROM cap_published"); n != 0 {
		t.Errorf("%d messages were published", n)
	}
}

func TestNestedTransactionsOfGorm(t *testing.T) {
	t.Parallel()
	sqltest.NestedTx(t, sqltest.OnGORM(t, gormmysql.Open(dsn(t, newDatabase(t, ""))), false))
}

package mysql_test

import (
	"context"
	"database/sql"
	"errors"
	"slices"
	"strconv"
	"strings"
	"testing"

	driver "github.com/go-sql-driver/mysql"

	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/internal/sqltest"
	"github.com/capbus/gocap/storage/mysql"
)

func withGivenID() *storage.Record {
	rec := sqltest.Outgoing(0)
	rec.GivenID = true
	return rec
}

func beginAt(t *testing.T, s *gormstore.Store, level sql.IsolationLevel) *sql.Tx {
	t.Helper()
	tx, err := sqltest.Pool(t, s).BeginTx(t.Context(), &sql.TxOptions{Isolation: level})
	must(t, err)
	t.Cleanup(func() { _ = tx.Rollback() }) // it may have ended
	return tx
}

func countIn(t *testing.T, tx *sql.Tx) (n int) {
	t.Helper()
	must(t, tx.QueryRowContext(t.Context(), "SELECT count(*) FROM cap_published").Scan(&n))
	return n
}

func TestDuplicateBlocksNoOtherPublisher(t *testing.T) {
	t.Parallel()
	for _, params := range []string{"interpolateParams=true", "interpolateParams=false"} {
		s := open(t, dsn(t, newDatabase(t, ""), params, "innodb_lock_wait_timeout=1"))
		must(t, s.Migrate(t.Context()))
		tx, stored := beginAt(t, s, sql.LevelRepeatableRead), withGivenID()
		countIn(t, tx) // the duplicate is newer than the snapshot
		sqltest.Publish(t, s, stored)
		w := sqltest.Bind(t, s, sqltest.ExecOnly(tx))
		for _, recs := range [][]*storage.Record{{stored}, {withGivenID(), stored}} {
			if err := w.Append(t.Context(), recs...); !errors.Is(err, storage.ErrDuplicate) {
				t.Fatalf("Append returned %v, want ErrDuplicate", err)
			}
		}
		must(t, w.Append(t.Context(), withGivenID()))
		other := beginAt(t, s, sql.LevelRepeatableRead)
		must(t, sqltest.Bind(t, s, other).Append(t.Context(), withGivenID()))
		must(t, errors.Join(other.Commit(), tx.Commit()))
		if n := sqltest.Count(t, s, "SELECT count(*) FROM cap_published"); n != 3 {
			t.Errorf("%d messages are stored, want 3", n)
		}
	}
}

// An application that takes a lock after publishing expects its next read to be current.
func TestGivenIDStartsNoSnapshot(t *testing.T) {
	t.Parallel()
	single, s := twoServices(t)
	startsNoSnapshot(t, s, s)
	sqltest.Exec(t, s, "DELETE FROM cap_published")
	startsNoSnapshot(t, single, s)
}

func startsNoSnapshot(t *testing.T, publisher, s *gormstore.Store) {
	t.Helper()
	stored := withGivenID()
	sqltest.Publish(t, s, stored)
	tx := beginAt(t, publisher, sql.LevelRepeatableRead)
	w := sqltest.Bind(t, publisher, tx)
	must(t, w.Append(t.Context(), withGivenID()))
	wantDuplicate(t, w.Append(t.Context(), stored))
	sqltest.Publish(t, s, withGivenID())
	if n := countIn(t, tx); n != 3 {
		t.Errorf("the transaction sees %d messages, want 3", n)
	}
	must(t, tx.Commit())
}

func TestDeletedIDIsNoDuplicate(t *testing.T) {
	t.Parallel()
	s, rec := newStore(t), withGivenID()
	sqltest.Publish(t, s, rec)
	tx := beginAt(t, s, sql.LevelRepeatableRead)
	_, err := tx.ExecContext(t.Context(), "DELETE FROM cap_published")
	must(t, err)
	must(t, sqltest.Bind(t, s, tx).Append(t.Context(), rec))
	if n := countIn(t, tx); n != 1 {
		t.Errorf("%d messages are stored, want 1", n)
	}
}

// twoServices returns stores on one database. The first has one connection, and the second does not wait for locks.
func twoServices(t *testing.T, params ...string) (single, impatient *gormstore.Store) {
	t.Helper()
	database := newDatabase(t, "")
	single = open(t, dsn(t, database, params...), func(c *mysql.Config) { c.MaxConns = 1 })
	impatient = open(t, dsn(t, database, "innodb_lock_wait_timeout=1"))
	must(t, impatient.Migrate(t.Context()))
	return single, impatient
}

func withGivenIDs(n int) (recs []*storage.Record) {
	for range n {
		recs = append(recs, withGivenID())
	}
	return recs
}

func wantDuplicate(t *testing.T, err error) {
	t.Helper()
	if !errors.Is(err, storage.ErrDuplicate) {
		t.Fatalf("Append returned %v, want ErrDuplicate", err)
	}
}

// publishBeside publishes two messages while tx is open, commits tx, and counts the messages.
func publishBeside(t *testing.T, s *gormstore.Store, tx *sql.Tx, want int) {
	t.Helper()
	other := beginAt(t, s, sql.LevelRepeatableRead)
	must(t, sqltest.Bind(t, s, other).Append(t.Context(), withGivenID(), sqltest.Outgoing(0)))
	must(t, errors.Join(other.Commit(), tx.Commit()))
	if n := sqltest.Count(t, s, "SELECT count(*) FROM cap_published"); n != want {
		t.Errorf("%d rows are stored, want %d", n, want)
	}
}

func TestDuplicateWithoutFreeConnection(t *testing.T) {
	t.Parallel()
	for _, before := range []int{0, 1, 40, 600} { // new ids ahead of the duplicate
		t.Run(strconv.Itoa(before), func(t *testing.T) {
			t.Parallel()
			s, other := twoServices(t, "interpolateParams="+strconv.FormatBool(before%2 == 0))
			fresh, stored := append(withGivenIDs(before), sqltest.Outgoing(0)), withGivenID()
			sqltest.Publish(t, other, stored)
			tx := beginAt(t, s, sql.LevelRepeatableRead)
			wantDuplicate(t, sqltest.Bind(t, s, sqltest.ExecOnly(tx)).Append(t.Context(), append(fresh, stored, withGivenID())...))
			publishBeside(t, other, tx, 3)
		})
	}
}

func TestDuplicateInOneTransaction(t *testing.T) {
	t.Parallel()
	_, s := twoServices(t)
	tx, rec := beginAt(t, s, sql.LevelRepeatableRead), withGivenID()
	w := sqltest.Bind(t, s, tx)
	must(t, w.Append(t.Context(), rec))
	wantDuplicate(t, w.Append(t.Context(), rec))
	publishBeside(t, s, tx, 3)
}

func TestDuplicateOfUncommittedMessage(t *testing.T) {
	t.Parallel()
	database := newDatabase(t, "")
	s, other := open(t, dsn(t, database)), open(t, dsn(t, database, "innodb_lock_wait_timeout=1"))
	must(t, s.Migrate(t.Context()))
	first, second, rec := beginAt(t, other, sql.LevelRepeatableRead), beginAt(t, s, sql.LevelRepeatableRead), withGivenID()
	must(t, sqltest.Bind(t, other, first).Append(t.Context(), rec))
	var session int
	must(t, second.QueryRowContext(t.Context(), "SELECT CONNECTION_ID()").Scan(&session))
	w, result := sqltest.Bind(t, s, second), make(chan error, 1)
	go func() { result <- w.Append(t.Context(), rec) }()
	testwait.Eventually(t, "the second transaction writes the id", func() bool {
		// information_schema.processlist fails on MySQL 9 while a statement has bytes that are not UTF-8.
		var sessions []struct {
			ID    int    `gorm:"column:Id"`
			State string `gorm:"column:State"`
		}
		must(t, other.DB().WithContext(t.Context()).Raw("SHOW PROCESSLIST").Scan(&sessions).Error)
		for _, row := range sessions {
			if row.ID == session {
				return strings.EqualFold(row.State, "update") || strings.EqualFold(row.State, "updating")
			}
		}
		return false
	})
	must(t, first.Commit())
	wantDuplicate(t, <-result)
	publishBeside(t, other, second, 3)
}

// failing is a transaction without Rollback whose statements fail from the first that starts with a word.
type failing struct {
	tx     *sql.Tx
	from   string
	failed bool
}

func (f *failing) ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error) {
	if f.failed = f.failed || strings.HasPrefix(query, f.from); f.failed {
		return nil, errors.New("injected")
	}
	return f.tx.ExecContext(ctx, query, args...)
}

// The caller commits after the error, and the store has had no way to clean up.
func TestInterruptedPublishLeavesNothingToSend(t *testing.T) {
	t.Parallel()
	s := newStore(t, func(c *mysql.Config) {
		c.MaxConns = 1
		c.Binders = []storage.TxBinder{func(tx any) (storage.Execer, bool, error) { f, ok := tx.(*failing); return f, ok, nil }}
	})
	tx := beginAt(t, s, sql.LevelRepeatableRead)
	err := sqltest.Bind(t, s, &failing{tx: tx, from: "DELETE"}).Append(t.Context(), withGivenID())
	must(t, tx.Commit())
	taken, takeErr := sqltest.Join(t, s, storage.Outbox).TakeOver(t.Context(), sqltest.OutboxQuery(10))
	must(t, takeErr)
	if (err == nil) != (len(taken) == 1) {
		t.Errorf("Append returned %v, and %d messages are to be sent", err, len(taken))
	}
}

func TestLockTimeoutLeavesNoRow(t *testing.T) {
	t.Parallel()
	_, s := twoServices(t)
	first, second, rec := beginAt(t, s, sql.LevelRepeatableRead), beginAt(t, s, sql.LevelRepeatableRead), withGivenID()
	must(t, sqltest.Bind(t, s, first).Append(t.Context(), rec))
	if err := sqltest.Bind(t, s, second).Append(t.Context(), withGivenID(), rec); err == nil || errors.Is(err, storage.ErrDuplicate) {
		t.Fatalf("Append returned %v, want a timeout", err)
	}
	must(t, first.Commit())
	publishBeside(t, s, second, 3)
}

func TestGivenIDsKeepTheirOrder(t *testing.T) {
	t.Parallel()
	s, other := twoServices(t, "auto_increment_increment=3")
	var recs []*storage.Record
	var want []storage.ID
	for _, given := range []bool{false, true, true, false, false, true} {
		rec := sqltest.Outgoing(0)
		rec.GivenID, rec.Key = given, "k"
		recs, want = append(recs, rec), append(want, rec.ID)
	}
	tx := beginAt(t, s, sql.LevelRepeatableRead)
	must(t, sqltest.Bind(t, s, tx).Append(t.Context(), recs...))
	must(t, tx.Commit())
	heads, err := sqltest.Join(t, other, storage.Outbox).Heads(t.Context(), storage.HeadQuery{Keys: []string{"k"}, Depth: 16})
	must(t, err)
	if !slices.EqualFunc(heads, want, func(h storage.Head, id storage.ID) bool { return h.ID == id }) {
		t.Errorf("got %v, want %v", heads, want)
	}
}

func TestDuplicateWithPrivilegesOfPublisher(t *testing.T) {
	t.Parallel()
	for _, privileges := range []string{"INSERT, DELETE, SELECT (id, added_at)", "INSERT, SELECT (id, added_at)"} {
		database := newDatabase(t, "")
		other, db, user := open(t, dsn(t, database, "innodb_lock_wait_timeout=1")), admin(t), "'"+database+"'@'%'"
		must(t, other.Migrate(t.Context()))
		sqltest.Exec(t, other, "CREATE USER "+user+" IDENTIFIED BY 'secret'", "GRANT "+privileges+" ON cap_published TO "+user)
		t.Cleanup(func() {
			_, err := db.Exec("DROP USER " + user)
			must(t, err)
		})
		c, err := driver.ParseDSN(dsn(t, database))
		must(t, err)
		c.User, c.Passwd = database, "secret"
		s, rec := open(t, c.FormatDSN(), func(c *mysql.Config) { c.MaxConns = 1 }), withGivenID()
		tx := beginAt(t, s, sql.LevelRepeatableRead)
		w := sqltest.Bind(t, s, tx)
		must(t, w.Append(t.Context(), rec))
		wantDuplicate(t, w.Append(t.Context(), rec))
		if strings.Contains(privileges, "DELETE") {
			wantDuplicate(t, w.Append(t.Context(), withGivenID(), withGivenID(), rec))
			publishBeside(t, other, tx, 3)
			continue
		}
		must(t, tx.Commit())
		if n := sqltest.Count(t, other, "SELECT count(*) FROM cap_published WHERE expires_at IS NULL"); n != 1 {
			t.Errorf("%d messages are to be sent, want 1", n)
		}
	}
}

// A program that only publishes is not refused for autocommit=0, under which a lookup would keep its locks.
func TestGivenIDWithoutAutocommit(t *testing.T) {
	t.Parallel()
	database := newDatabase(t, "")
	s, other := open(t, dsn(t, database, "autocommit=0", "innodb_lock_wait_timeout=1")), open(t, dsn(t, database, "innodb_lock_wait_timeout=1"))
	must(t, other.Migrate(t.Context()))
	// The later ones begin on the connection that was free for the first.
	txs := make([]*sql.Tx, 3)
	for i := range txs {
		txs[i] = beginAt(t, s, sql.LevelDefault)
		must(t, sqltest.Bind(t, s, txs[i]).Append(t.Context(), withGivenID()))
	}
	must(t, errors.Join(txs[1].Commit(), txs[2].Commit()))
	publishBeside(t, other, txs[0], 5)
}

// Rows of these sizes split the last page of the table in different ways, or are stored outside it.
func TestGivenIDBlocksNoOtherPublisher(t *testing.T) {
	t.Parallel()
	s, other := twoServices(t)
	tx := beginAt(t, s, sql.LevelRepeatableRead)
	w := sqltest.Bind(t, s, tx)
	for i := range 100 {
		rec := withGivenID()
		rec.Body = make([]byte, i*997%20_000)
		must(t, w.Append(t.Context(), rec))
		sqltest.Publish(t, other, sqltest.Outgoing(0))
	}
	publishBeside(t, other, tx, 202)
}

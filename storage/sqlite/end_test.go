package sqlite_test

import (
	"context"
	"database/sql"
	"errors"
	"path/filepath"
	"runtime"
	"sync"
	"testing"

	driver "github.com/libtnb/sqlite"
	"gorm.io/gorm"

	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/internal/sqltest"
	"github.com/capbus/gocap/storage/sqlite"
)

// TestStmtContextRevealsTransactionEnd pins what the probe of transactions rests on: for
// a statement of another database database/sql answers, without I/O, one error
// while the transaction is open, and sql.ErrTxDone from its end on. A zero Stmt
// belongs to no database.
func TestStmtContextRevealsTransactionEnd(t *testing.T) {
	t.Parallel()
	s, other := newStore(t), newStore(t)
	otherDB := sqltest.Pool(t, other)
	prepared, err := otherDB.PrepareContext(t.Context(), "SELECT 1")
	must(t, err)
	t.Cleanup(func() { _ = prepared.Close() })
	for name, stmt := range map[string]*sql.Stmt{"zero": new(sql.Stmt), "prepared": prepared} {
		ask := func(tx *sql.Tx) error {
			return tx.StmtContext(t.Context(), stmt).Close() //nolint:sqlclosecheck // it is closed to be asked
		}
		for end, f := range map[string]func(tx *sql.Tx, cancel func()){
			"commit":   func(tx *sql.Tx, _ func()) { must(t, tx.Commit()) },
			"rollback": func(tx *sql.Tx, _ func()) { must(t, tx.Rollback()) },
			"cancel":   func(_ *sql.Tx, cancel func()) { cancel() },
		} {
			ctx, cancel := context.WithCancel(t.Context())
			tx, err := s.DB().ConnPool.(gorm.TxBeginner).BeginTx(ctx, nil)
			must(t, err)
			if err := ask(tx); err == nil || errors.Is(err, sql.ErrTxDone) {
				t.Errorf("%s, open: %v", name, err)
			}
			f(tx, cancel)
			testwait.Eventually(t, name+", "+end, func() bool { return errors.Is(ask(tx), sql.ErrTxDone) })
			cancel()
		}
	}
}

// TestProbingBesideAWorkingTransaction is for the race detector.
func TestProbingBesideAWorkingTransaction(t *testing.T) {
	t.Parallel()
	s := newStore(t, normal)
	must(t, s.DB().Exec("CREATE TABLE x (a)").Error)
	for i := range 4 {
		tx := s.DB().Begin()
		must(t, tx.Error)
		w := sqltest.Bind(t, s, tx)
		seen := make(chan struct{})
		go func() {
			for !w.(storage.EndProber).Ended() {
				runtime.Gosched()
			}
			close(seen)
		}()
		for range 20 {
			must(t, tx.Exec("INSERT INTO x VALUES (1)").Error)
			must(t, w.Append(t.Context(), sqltest.Outgoing(0)))
		}
		select {
		case <-seen:
			t.Fatal("ended before its end")
		default:
		}
		if i%2 == 0 {
			must(t, tx.Commit().Error)
		} else {
			must(t, tx.Rollback().Error)
		}
		<-seen
	}
}

// odd gives the probe an answer that no real transaction gives.
type odd struct {
	*sql.Tx

	answer func() *sql.Stmt
}

func (o *odd) StmtContext(context.Context, *sql.Stmt) *sql.Stmt { return o.answer() }

// TestUnexpectedProbeResultCountsAsOpen: the engine then polls the table.
func TestUnexpectedProbeResultCountsAsOpen(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	sqltest.Join(t, s, storage.Outbox)
	db := sqltest.Pool(t, s)
	tx, err := s.DB().ConnPool.(gorm.TxBeginner).BeginTx(t.Context(), nil)
	must(t, err)
	prepared := func() *sql.Stmt {
		stmt, err := tx.PrepareContext(t.Context(), "SELECT 1")
		must(t, err)
		return stmt
	}
	w := sqltest.Bind(t, s, &odd{tx, prepared})
	must(t, w.Append(t.Context(), sqltest.Outgoing(0)))
	if w.(storage.EndProber).Ended() {
		t.Error("ended")
	}
	must(t, tx.Commit())
	if n := sqltest.Count(t, s, "SELECT count(*) FROM cap_published"); n != 1 {
		t.Errorf("%d rows", n)
	}
	if db.Stats().OpenConnections != 1 {
		t.Error("a connection is missing")
	}
}

// TestTransactionOfAnotherPoolIsProbed: a transaction on another pool is asked.
func TestTransactionOfAnotherPoolIsProbed(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "cap.db")
	s := open(t, path)
	must(t, s.Migrate(t.Context()))
	other, err := sql.Open(driver.DriverName, path)
	must(t, err)
	defer func() { must(t, other.Close()) }()
	tx, err := other.BeginTx(t.Context(), nil)
	must(t, err)
	defer func() { _ = tx.Rollback() }()
	w := sqltest.Bind(t, s, tx)
	must(t, w.Append(t.Context(), sqltest.Outgoing(0)))
	if w.(storage.EndLearner).Notifier() != nil {
		t.Error("the transaction claims to report its end")
	}
}

func TestTransactionEndIsReported(t *testing.T) {
	t.Parallel()
	sqltest.EndNotified(t, newStore(t), true)
}

// ownTx is a transaction of a library that only its binder knows.
type ownTx struct {
	tx  *sql.Tx
	how string
}

type (
	notifying struct {
		*sql.Tx
		onEnd  *func(bool)
		values *sync.Map
	}
	asked struct{ *sql.Tx }
)

func (e notifying) OnEnd(f func(bool))  { *e.onEnd = f }
func (e notifying) TxValues() *sync.Map { return e.values }
func (asked) Ended() bool               { return true }
func (asked) TxKey() any                { return "key" }

// TestBoundTransactionReportsItsEnd through the Writer, in its own way.
func TestBoundTransactionReportsItsEnd(t *testing.T) {
	t.Parallel()
	var f func(bool)
	var values sync.Map
	s := newStore(t, func(c *sqlite.Config) {
		c.Binders = []storage.TxBinder{func(tx any) (storage.Execer, bool, error) {
			own, ok := tx.(ownTx)
			switch {
			case !ok:
				return nil, false, nil
			case own.how == "notifies":
				return notifying{own.tx, &f, &values}, true, nil
			default:
				return asked{own.tx}, true, nil
			}
		}}
	})
	sqltest.Join(t, s, storage.Outbox)
	db := sqltest.Pool(t, s)
	tx, err := db.BeginTx(t.Context(), nil)
	must(t, err)
	defer func() { _ = tx.Rollback() }()

	w, err := s.Bind(ownTx{tx, "notifies"})
	must(t, err)
	must(t, w.Append(t.Context(), sqltest.Outgoing(0)))
	n, ok := w.(storage.EndNotifier)
	if !ok {
		t.Fatal("the Writer does not report the end")
	}
	notified := 0
	if n.TxValues() != &values {
		t.Error("the values are not those of the transaction")
	}
	n.OnEnd(func(bool) { notified++ })
	if f == nil {
		t.Fatal("OnEnd of the bound transaction was not called")
	}
	if f(true); notified != 1 {
		t.Errorf("notified %d times", notified)
	}

	w, err = s.Bind(ownTx{tx, "is asked"})
	must(t, err)
	must(t, w.Append(t.Context(), sqltest.Outgoing(0)))
	if p, ok := w.(storage.EndProber); !ok || !p.Ended() || p.TxKey() != "key" {
		t.Error("the Writer does not ask what the binder found")
	}
	if _, ok := w.(storage.EndNotifier); ok {
		t.Error("it also claims to report its end")
	}
}

package drivers

import (
	"context"
	"database/sql"
	"errors"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/pgxtx"
)

const (
	twoStatements = 520 // more records than one INSERT takes
	patience      = testwait.Timeout
)

func wantError(t *testing.T, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Errorf("error %v, want %v", err, want)
	}
}

func TestConcurrentAppendsInOneTransaction(t *testing.T) {
	t.Parallel()
	each(t, func(t *testing.T, d driver) {
		t.Helper()
		s, old := d.site(t), records("old", 2)
		must(t, s.publish(t, old[0]))
		tx := s.DB().Begin()
		must(t, bind(t, s, tx).Append(t.Context(), old[1]))
		unused := d.store(t, s.db) // it knows nothing of the server yet
		var wg sync.WaitGroup
		for i, size := range []int{3, 3, twoStatements, twoStatements} {
			good, bad := bind(t, unused, tx), bind(t, unused, tx.Statement.ConnPool)
			shared := records("good", 5)
			wg.Go(func() { wantError(t, good.Append(t.Context(), shared...), nil) })
			wg.Go(func() {
				recs := append(records("bad", size), old[i%2])
				recs[0].ID = shared[0].ID
				wantError(t, bad.Append(t.Context(), recs...), storage.ErrDuplicate)
			})
		}
		wg.Wait()
		must(t, tx.Commit().Error)
		s.wantRows(t, "cap_published WHERE name = 'good'", 20)
		s.wantRows(t, "cap_published WHERE name = 'bad'", 0)
		s.wantRows(t, "cap_published WHERE name = 'old'", 2)
	}, pgxDriver, libpq, goMySQL, mattn)
}

// hookedTx calls a function after each INSERT, and may refuse to delete.
type hookedTx struct {
	tx          *sql.Tx
	afterInsert func()
	deleteErr   error
}

func (h *hookedTx) Commit() error   { return h.tx.Commit() }
func (h *hookedTx) Rollback() error { return h.tx.Rollback() }

func (h *hookedTx) ExecContext(ctx context.Context, q string, args ...any) (sql.Result, error) {
	if strings.HasPrefix(q, "DELETE") && h.deleteErr != nil {
		return nil, h.deleteErr
	}
	if strings.Contains(q, "INSERT") {
		defer h.afterInsert()
	}
	return h.tx.ExecContext(ctx, q, args...)
}

func TestFailedAppendKeepsTheApplicationsStatements(t *testing.T) {
	t.Parallel()
	each(t, func(t *testing.T, d driver) {
		t.Helper()
		s, old, orders := d.site(t), records("old", 1), 0
		exec(t, s.db, "CREATE TABLE orders (n int)")
		tx := begin(t, s.db)
		must(t, bind(t, s, tx).Append(t.Context(), old...)) // MySQL would find a committed duplicate before any INSERT
		w := bind(t, s, &hookedTx{tx: tx, afterInsert: func() {
			_, err := tx.ExecContext(t.Context(), "INSERT INTO orders VALUES (1)")
			must(t, err)
			orders++
		}})
		wantError(t, w.Append(t.Context(), append(records("new", twoStatements), old...)...), storage.ErrDuplicate)
		must(t, tx.Commit())
		s.wantRows(t, "orders", max(orders, 1))
		s.wantRows(t, "cap_published", 1)
	}, pgxDriver, goMySQL, mattn)
}

func TestAppendCancelledBetweenStatements(t *testing.T) {
	t.Parallel()
	each(t, func(t *testing.T, d driver) {
		t.Helper()
		s := d.site(t)
		for deleteErr, commitErr := range map[error]error{nil: nil, errors.New("denied"): sql.ErrTxDone} {
			ctx, cancel := context.WithCancel(t.Context())
			tx := &hookedTx{begin(t, s.db), cancel, deleteErr}
			wantError(t, bind(t, s, tx).Append(ctx, records("t", twoStatements)...), context.Canceled)
			wantError(t, tx.Commit(), commitErr)
			s.wantRows(t, "cap_published", 0)
		}
	}, pgxDriver, libpq, goMySQL)
}

func TestDuplicateCommittedDuringTheInsert(t *testing.T) {
	t.Parallel()
	ctx, s := t.Context(), pgxDriver.site(t)
	conn, err := pgx.Connect(ctx, s.dsn)
	must(t, err)
	defer func() { must(t, conn.Close(ctx)) }()
	outer, err := conn.Begin(ctx)
	must(t, err)
	nested, err := outer.Begin(ctx)
	must(t, err)
	w := bind(t, gormstore.New(s.DB(), gormstore.Config{Binders: []storage.TxBinder{pgxtx.Bind}}), nested)
	// The first rival's transaction id is lower than ours, the second one's higher.
	for _, size := range []int{3, twoStatements} {
		rival, theirs := begin(t, s.db), records("theirs", 1)
		must(t, bind(t, s, rival).Append(ctx, theirs...))
		result := make(chan error, 1)
		go func() { result <- w.Append(ctx, append(records("ours", size), theirs...)...) }()
		testwait.Eventually(t, "the append waits for its rival", func() bool {
			return len(result) > 0 || s.count(t, "pg_stat_activity WHERE datname = current_database() AND wait_event = 'transactionid'") > 0
		})
		must(t, rival.Commit())
		wantError(t, <-result, storage.ErrDuplicate)
	}
	must(t, nested.Commit(ctx))
	must(t, outer.Commit(ctx))
	s.wantRows(t, "cap_published WHERE name = 'theirs'", 2)
	s.wantRows(t, "cap_published WHERE name = 'ours'", 0)
}

func TestDuplicateWithoutThePrivilegeToDelete(t *testing.T) {
	t.Parallel()
	s, old := pgxDriver.site(t), records("old", 1)
	must(t, s.publish(t, old...))
	tx := begin(t, pgxDriver.pool(t, s.role(t, "INSERT, SELECT (id) ON cap_published")))
	wantError(t, bind(t, s, tx).Append(t.Context(), append(records("new", twoStatements), old...)...), storage.ErrDuplicate)
	must(t, tx.Commit())
	s.wantRows(t, "cap_published", 1)
}

func TestOtherUniqueViolationsAreNotDuplicates(t *testing.T) {
	t.Parallel()
	each(t, func(t *testing.T, d driver) {
		t.Helper()
		s := d.site(t)
		exec(t, s.db, "CREATE UNIQUE INDEX a ON cap_published (name)")
		must(t, s.publish(t, records("t", 1)...))
		if err := s.publish(t, records("t", 1)...); err == nil || errors.Is(err, storage.ErrDuplicate) {
			t.Errorf("Append: %v", err)
		}
	}, pgxDriver, goMySQL, mattn)
}

func TestAcceptReportsAnUnstorableRecord(t *testing.T) {
	t.Parallel()
	each(t, func(t *testing.T, d driver) {
		t.Helper()
		s := d.site(t)
		check := "CHECK (name <> 'bad')"
		if d == mattn {
			check = "COLUMN extra int " + check
		}
		exec(t, s.db, "CREATE UNIQUE INDEX one_per_topic ON cap_received (name)", "ALTER TABLE cap_received ADD "+check)
		m, err := s.Join(t.Context(), instance(storage.Inbox))
		must(t, err)
		for _, recs := range [][]*storage.Record{records("twice", 2), append(records("good", 1), records("bad", 1)...)} {
			if _, err := m.Accept(t.Context(), recs...); !errors.Is(err, storage.ErrUnstorable) {
				t.Errorf("topic %s: %v", recs[1].Topic, err)
			}
			_, err = m.Accept(t.Context(), recs[0])
			must(t, err)
		}
		s.wantRows(t, "cap_received", 2)
	}, pgxDriver, libpq, goMySQL, mattn)
}

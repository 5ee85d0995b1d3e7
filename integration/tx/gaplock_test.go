package tx

import (
	"database/sql"
	"errors"
	"strconv"
	"strings"
	"testing"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/storage"
)

// From REPEATABLE READ on, MySQL locks the gap of an insert that is rolled back to a savepoint.
// Two transactions that have such a lock at the end of the outbox deadlock when they publish again.
// MariaDB takes no such lock. ./test.sh -current runs this test on MySQL.
func TestConcurrentPublishesAfterRollbacksToSavepoints(t *testing.T) {
	t.Parallel()
	for _, level := range []sql.IsolationLevel{sql.LevelReadCommitted, sql.LevelRepeatableRead} {
		t.Run(level.String(), func(t *testing.T) {
			t.Parallel()
			s := onMariaDB(t)
			s.serve(t)
			var version string
			harness.Must(t, s.db.QueryRowContext(t.Context(), "SELECT VERSION()").Scan(&version))
			wantConflicts := 0
			if level == sql.LevelRepeatableRead && !strings.Contains(version, "MariaDB") {
				wantConflicts = 1
			}
			txs := s.rollBackTwoPublishes(t, level)
			errs := make([]error, len(txs))
			harness.Concurrently(len(txs), len(txs), func(i int) {
				published := s.bus.Publish(t.Context(), txs[i], "order."+strconv.Itoa(i), harness.Order{})
				errs[i] = errors.Join(published, txs[i].Commit())
			})
			conflicts := 0
			for i, err := range errs {
				want := 1
				if errors.Is(err, storage.ErrConflict) {
					conflicts++
					want = 0
				} else {
					harness.Must(t, err)
				}
				orders := s.count("orders", "id", strconv.Itoa(i))
				messages := s.count("cap_published", "name", "order."+strconv.Itoa(i))
				if orders != want || messages != want {
					t.Errorf("transaction %d has stored %d orders and %d messages, want %d of each", i, orders, messages, want)
				}
			}
			if conflicts != wantConflicts {
				t.Errorf("%d transactions had a conflict on %s, want %d", conflicts, version, wantConflicts)
			}
			if n := s.count("cap_published", "name", "order.undone"); n > 0 {
				t.Errorf("%d messages are stored although they were rolled back", n)
			}
		})
	}
}

// rollBackTwoPublishes returns two open transactions. Each has written an order, and has rolled back a publish.
func (s *site) rollBackTwoPublishes(t *testing.T, level sql.IsolationLevel) (txs []*sql.Tx) {
	t.Helper()
	exec := func(tx *sql.Tx, query string, args ...any) {
		_, err := tx.ExecContext(t.Context(), query, args...)
		harness.Must(t, err)
	}
	for i := range 2 {
		tx, err := s.db.BeginTx(t.Context(), &sql.TxOptions{Isolation: level})
		harness.Must(t, err)
		exec(tx, "INSERT INTO orders VALUES (?)", i)
		exec(tx, "SAVEPOINT here")
		harness.Must(t, s.bus.Publish(t.Context(), tx, "order.undone", harness.Order{}))
		txs = append(txs, tx)
	}
	for _, tx := range txs {
		exec(tx, "ROLLBACK TO SAVEPOINT here")
	}
	return txs
}

package sqlite_test

import (
	"database/sql"
	"path/filepath"
	"testing"

	driver "github.com/libtnb/sqlite"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/internal/sqltest"
)

// TestAnotherPoolDoesNotTell: a transaction on another pool is asked.
func TestAnotherPoolDoesNotTell(t *testing.T) {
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
	w, err := s.Bind(tx)
	must(t, err)
	must(t, w.Append(t.Context(), sqltest.Outgoing(0)))
	if w.(storage.EndLearner).Notifier() != nil {
		t.Error("who would tell?")
	}
}

func TestTheEndOfATransactionIsTold(t *testing.T) {
	t.Parallel()
	sqltest.EndNotified(t, newStore(t), true)
}

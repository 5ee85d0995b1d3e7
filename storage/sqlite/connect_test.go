package sqlite_test

import (
	"database/sql"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	gormsqlite "github.com/libtnb/sqlite"

	"github.com/capbus/gocap/storage/internal/sqltest"
	"github.com/capbus/gocap/storage/sqlite"
)

// lockedFile returns a file that is not in WAL mode yet, and a transaction that holds
// its write lock, as another process does while it switches the mode.
func lockedFile(t *testing.T) (string, *sql.Tx) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "cap.db")
	db, err := sql.Open(gormsqlite.DriverName, path+"?_busy_timeout=60000")
	must(t, err)
	t.Cleanup(func() { must(t, db.Close()) })
	tx, err := db.BeginTx(t.Context(), nil)
	must(t, err)
	_, err = tx.ExecContext(t.Context(), "CREATE TABLE orders AS SELECT 1 AS id")
	must(t, err)
	return path, tx
}

func TestOpenWaitsForAWriterBeforeSwitchingToWAL(t *testing.T) {
	t.Parallel()
	path, tx := lockedFile(t)
	committed := make(chan error, 1)
	time.AfterFunc(100*time.Millisecond, func() { committed <- tx.Commit() })
	s := open(t, path)
	must(t, <-committed)
	if n := sqltest.Count(t, s, "SELECT count(*) FROM orders"); n != 1 {
		t.Errorf("%d rows of the other writer, want 1", n)
	}
}

func TestOpenGivesUpAfterBusyTimeout(t *testing.T) {
	t.Parallel()
	path, tx := lockedFile(t)
	const timeout = 200 * time.Millisecond
	start := time.Now()
	_, err := sqlite.Open(path, sqlite.Config{BusyTimeout: timeout})
	if waited := time.Since(start); waited < timeout {
		t.Errorf("Open returned after %v, before the timeout of %v", waited, timeout)
	}
	var cause interface{ Code() int }
	if !errors.As(err, &cause) || cause.Code() != 5 || !strings.Contains(err.Error(), "Config.BusyTimeout") {
		t.Errorf("got %v, want SQLITE_BUSY and the name of the setting", err)
	}
	must(t, tx.Commit())
}

func TestOpenDoesNotRetryOtherErrors(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "notes.txt")
	must(t, os.WriteFile(path, []byte(strings.Repeat("not a database\n", 100)), 0o600))
	_, err := sqlite.Open(path, sqlite.Config{BusyTimeout: time.Hour})
	if err == nil || strings.Contains(err.Error(), "BusyTimeout") {
		t.Errorf("got %v, want the driver's error alone", err)
	}
}

package sqlite_test

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"gorm.io/gorm"
	"gorm.io/gorm/logger"

	"github.com/capbus/gocap/internal/testkit/leaktest"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/sqlite"
)

func TestMain(m *testing.M) {
	if path := os.Getenv(childPath); path != "" {
		publishingChild(path)
		return
	}
	// The cache of gorm's PrepareStmt mode never ends its goroutine.
	leaktest.Main(m)
}

// open waits long for the writing connection: a machine may stall for as long as
// the default is.
func open(tb testing.TB, path string, change ...func(*sqlite.Config)) *gormstore.Store {
	tb.Helper()
	cfg := sqlite.Config{GORM: &gorm.Config{Logger: logger.Discard}, BusyTimeout: time.Minute}
	for _, f := range change {
		f(&cfg)
	}
	s, err := sqlite.Open(path, cfg)
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() {
		if err := s.Close(); err != nil {
			tb.Error(err)
		}
	})
	return s
}

// newStore opens a store on a new file, with its tables.
func newStore(tb testing.TB, change ...func(*sqlite.Config)) *gormstore.Store {
	tb.Helper()
	s := open(tb, filepath.Join(tb.TempDir(), "cap.db"), change...)
	must(tb, s.Migrate(tb.Context()))
	return s
}

func must(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}

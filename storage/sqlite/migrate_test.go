package sqlite_test

import (
	"errors"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"gorm.io/gorm"
	"gorm.io/gorm/schema"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/internal/sqltest"
	"github.com/capbus/gocap/storage/sqlite"
)

// TestTablesAreNamedAsConfigured, whatever gorm's own naming is.
func TestTablesAreNamedAsConfigured(t *testing.T) {
	t.Parallel()
	for _, prefix := range []string{"Shop_", "select", "_x1", strings.Repeat("p", 32)} {
		s := newStore(t, func(c *sqlite.Config) {
			c.TablePrefix = prefix
			c.GORM = &gorm.Config{NamingStrategy: schema.NamingStrategy{TablePrefix: "other_", SingularTable: true}}
		})
		sqltest.Publish(t, s, sqltest.Outgoing(0))
		if n := sqltest.Count(t, s, `SELECT count(*) FROM "`+prefix+`published"`); n != 1 {
			t.Errorf("%s: %d rows", prefix, n)
		}
		n := sqltest.Count(t, s, "SELECT count(*) FROM sqlite_master WHERE name NOT LIKE ? || '%' AND name NOT LIKE 'sqlite_%'", prefix)
		if n != 0 {
			t.Errorf("%s: %d other objects", prefix, n)
		}
	}
}

func TestAnotherEncodingIsRefused(t *testing.T) {
	t.Parallel()
	s := open(t, ":memory:")
	must(t, s.DB().Exec("PRAGMA encoding = 'UTF-16le'").Error)
	must(t, s.DB().Exec("CREATE TABLE x (a)").Error)
	for _, err := range []error{s.Migrate(t.Context()), s.Check(t.Context())} {
		if err == nil || !strings.Contains(err.Error(), "UTF-16") {
			t.Error(err)
		}
	}
}

func TestMigrations(t *testing.T) {
	t.Parallel()
	s := open(t, filepath.Join(t.TempDir(), "cap.db"))
	if _, err := s.Begin(t.Context()); !errors.Is(err, gormstore.ErrSchema) {
		t.Errorf("begin without tables: %v, want ErrSchema", err)
	}
	sqltest.Migrations(t, s, "SELECT count(*) FROM sqlite_master WHERE name LIKE 'cap_%' AND name <> 'cap_migrations'")
}

func TestManyStartAtOnceOnAnEmptyFile(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	for range 3 {
		path := filepath.Join(t.TempDir(), "cap.db")
		sqltest.ConcurrentStarts(t, func(int) (*gormstore.Store, error) { return sqlite.Open(path, sqlite.Config{BusyTimeout: time.Minute}) })
	}
}

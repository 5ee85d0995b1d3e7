package sqlite_test

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/internal/sqltest"
	"github.com/capbus/gocap/storage/sqlite"
)

func TestTenantMigration(t *testing.T) {
	t.Parallel()
	sqltest.TenantMigration(t, newStore(t))
}

func TestTenantPollReadsFewRows(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	rec, pool, s := recorded(t)
	poll := sqltest.TenantFlood(t, s)
	rec.Take()
	must(t, poll())
	var plans strings.Builder
	for text := range rec.Take() {
		if strings.Contains(text, "INDEXED BY") {
			plans.WriteString(planOf(t, pool, text))
		}
	}
	for part, want := range map[string]bool{"tenant_digest>?": true, "ordering_key>?": true, "ordering_key=? AND due_at<?": true, "TEMP B-TREE": false} {
		if strings.Contains(plans.String(), part) != want {
			t.Errorf("want %q to be %t in:\n%s", part, want, &plans)
		}
	}
}

func TestTenantMigrationDoesNotReadTheInbox(t *testing.T) {
	t.Parallel()
	rec, _, s := recorded(t)
	rec.Take()
	must(t, s.MigrateTenants(t.Context()))
	for text := range rec.Take() {
		if strings.HasPrefix(text, "CREATE INDEX") && strings.Contains(text, `ON "cap_received" `) {
			t.Errorf("the migration runs %s", text)
		}
	}
}

func TestTenantMigrationKeepsTheFileIntact(t *testing.T) {
	t.Parallel()
	for name, setup := range map[string]string{
		"plain":           `SELECT 1`,
		"auto vacuum":     `PRAGMA auto_vacuum = FULL`,
		"fallback":        `CREATE TABLE cap_received_empty (x)`,
		"existing column": `ALTER TABLE cap_received ADD COLUMN tenant_digest BLOB`,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			path := filepath.Join(t.TempDir(), "db")
			var stores [2]*gormstore.Store
			for i := range stores {
				s, err := sqlite.Open(path, sqlite.Config{})
				must(t, err)
				t.Cleanup(func() { must(t, s.Close()) })
				must(t, s.Migrate(t.Context()))
				stores[i] = s
			}
			sqltest.Exec(t, stores[0], setup)
			sqltest.Exec(t, stores[0], `VACUUM`)
			for round := range 2 {
				for i, s := range stores {
					rec := sqltest.Incoming(fmt.Sprint(round, i))
					rec.Tenant = "a"
					_, err := sqltest.Join(t, s, storage.Inbox).Accept(t.Context(), rec)
					must(t, err)
				}
				for _, s := range stores {
					must(t, s.MigrateTenants(t.Context()))
					if sqltest.Count(t, s, `SELECT count(*) FROM pragma_integrity_check WHERE integrity_check <> 'ok'`) != 0 {
						t.Fatal("the integrity check fails")
					}
				}
			}
			sqltest.Exec(t, stores[1], `VACUUM`)
			must(t, stores[0].MigrateDown(t.Context(), 0))
		})
	}
}

package sqlite_test

import (
	"strings"
	"testing"

	"github.com/capbus/gocap/internal/testenv"
	"github.com/capbus/gocap/storage/internal/sqltest"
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

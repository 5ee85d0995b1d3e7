package cli

import (
	"os"
	"strings"
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/idempotency/gormtracker"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/storage/gormstore"
)

// The test runs the manual's SQL on a PostgreSQL that imitates the catalog of Citus.
func TestCitusIsReportedUntilItHasTheTriggers(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../docs/sharding.md")
	harness.Must(t, err)
	_, section, _ := strings.Cut(string(page), "### Citus")
	_, triggers, _ := strings.Cut(section, "```sql")
	triggers, _, _ = strings.Cut(triggers, "```")

	s := startService(t, "postgres", newQueue())
	store := s.store.(*gormstore.Store)
	wantAfter := func(change, tables string) {
		t.Helper()
		harness.Must(t, s.sql().Exec(change).Error)
		if report := s.run(0, "doctor"); tables != "" {
			report.has("warning settings Citus", "docs/sharding.md to "+tables)
		} else if report.contains("Citus commits") {
			t.Errorf("after %s:\n%s", change, report.stdout)
		}
	}
	wantAfter(`CREATE TABLE pg_dist_partition (logicalrelid regclass);
		CREATE FUNCTION citus_add_local_table_to_metadata(regclass) RETURNS void LANGUAGE sql AS 'INSERT INTO pg_dist_partition VALUES ($1)'`,
		"cap_published, cap_received")
	bus := harness.StartBus(t, store, newQueue(), func(o *cap.Options) { o.Version = "v2" })
	if h := bus.Health(t.Context()); !strings.Contains(strings.Join(h.Notes, ""), "Citus") || strings.Contains(strings.Join(h.Settings, ""), "Citus") {
		t.Errorf("the notes are %q, and the settings %q", h.Notes, h.Settings)
	}
	wantAfter(triggers, "")

	harness.Must(t, store.MigrateSagas(t.Context()))
	harness.Must(t, store.MigrateSchedules(t.Context()))
	harness.Must(t, gormtracker.New(s.sql(), gormtracker.Config{}).Migrate(t.Context()))
	wantAfter("SELECT 1", "cap_processed, cap_sagas, cap_schedules")
	_, loop, _ := strings.Cut(triggers, "\n\n")
	wantAfter(loop, "")
	wantAfter("ALTER TABLE cap_received DISABLE TRIGGER cap_two_phase", "cap_received")
	wantAfter("DELETE FROM pg_dist_partition", "cap_processed, cap_published, cap_received, cap_sagas, cap_schedules")
}

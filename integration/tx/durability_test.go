package tx

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/postgres"
	"github.com/capbus/gocap/storage/sqlite"
	"github.com/capbus/gocap/transport/memqueue"
)

func TestCrashSettingsAreLoggedOnceAndNoted(t *testing.T) {
	t.Parallel()
	// Each query returns 1 if the warning applies, because the servers may have any settings.
	warnings := map[string]map[string]string{
		"sqlite": {"synchronous is not FULL": "SELECT synchronous = 1 FROM pragma_synchronous()"},
		"postgres": {
			"fsync is off":              "SELECT (current_setting('fsync') = 'off')::int",
			"synchronous_commit is off": "SELECT 0", // the store corrects it
		},
		"mysql": {"can lose commits": "SELECT 0"}, // the store corrects or refuses each setting
	}
	check := func(t *testing.T, store *gormstore.Store) {
		t.Helper()
		var log harness.LogBuffer
		bus := harness.StartBus(t, store, memqueue.New(memqueue.Config{}), harness.WithLog(&log, slog.LevelInfo)) // SQLite has AllowLoss here
		notes := fmt.Sprint(bus.Health(t.Context()).Notes)
		for text, query := range warnings[store.DB().Name()] {
			if want := harness.Int(t, store.DB(), query); strings.Count(notes, text) != want || strings.Count(log.String(), text) != want {
				t.Errorf("want %q %d times in the notes %s and in the log %s", text, want, notes, &log)
			}
		}
	}
	harness.EachStore(t, check)
	check(t, harness.OpenSQLite(t, harness.SQLitePath(t), func(c *sqlite.Config) { c.Synchronous = "FULL" }))
	t.Run("AllowLoss", func(t *testing.T) {
		t.Parallel()
		store, err := postgres.Open(harness.WithSetting(t, harness.NewPostgres(t), "synchronous_commit", "off"), postgres.Config{AllowLoss: true})
		harness.Must(t, err)
		t.Cleanup(func() { harness.Must(t, store.Close()) })
		var log harness.LogBuffer
		bus := harness.StartBus(t, store, memqueue.New(memqueue.Config{}), harness.WithLog(&log, slog.LevelInfo))
		if settings := bus.Health(t.Context()).Settings; !harness.Mentions(settings, "synchronous_commit is off") {
			t.Errorf("the settings are %q", settings)
		}
		if text := log.String(); strings.Count(text, "synchronous_commit is off") != 1 || strings.Contains(text, "weakens a guarantee") {
			t.Errorf("the log is %s", text)
		}
	})
}

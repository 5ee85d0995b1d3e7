package cost

import (
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
)

// While an old snapshot exists, as during a backup, PostgreSQL keeps the finished rows of a key in its index.
//
//nolint:paralleltest // its cases share a server and its counters
func TestKeyInTwoSiblingsReadsFewRowsBesideAnOldSnapshot(t *testing.T) {
	t.Parallel()
	const messages = 2000
	dsn := testenv.StartPostgres(t, "autovacuum=off").DSN
	for name, topicOf := range map[string]func(n int) string{
		"alternating":         func(n int) string { return sibling(n % 2) },
		"one after the other": func(n int) string { return sibling(2 * n / messages) },
	} {
		t.Run(name, func(t *testing.T) {
			db := postgresDatabase(t, dsn)
			db.with(t, func(store harness.Store) {
				harness.Must(t, store.Migrate(t.Context()))
				rows(func(n int) row { return row{topic: topicOf(n), key: "busy"} }).add(t, store, 0, messages)
			})
			backup, err := pgx.Connect(t.Context(), harness.WithSetting(t, dsn, "application_name", "counter"))
			harness.Must(t, err)
			defer backup.Close(t.Context()) //nolint:errcheck // it is not used any more
			_, err = backup.Exec(t.Context(), "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")
			harness.Must(t, err)
			reads := db.cost(t, func(store harness.Store) int { return start(t, store, 2, messages).finish(t) }).perUnit()
			t.Logf("a message: %.1f reads", reads)
			if reads >= 300 {
				t.Error("a message must read less than 300")
			}
		})
	}
}

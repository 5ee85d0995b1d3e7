package telemetry

import (
	"testing"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
)

// BenchmarkMillionFailedRows times the periodic reads of an inbox that has kept that many failures.
func BenchmarkMillionFailedRows(b *testing.B) {
	b.Run("postgres", func(b *testing.B) {
		benchmarkFailedRows(b, harness.OpenStore(b, "postgres", harness.NewPostgres(b), 4),
			`INSERT INTO cap_received (id, added_at, updated_at, expires_at, status, version, group_name, subscriber, name, message_id, headers, body)
			SELECT lpad(to_hex(n), 32, '0')::uuid, now(), now(), now() + '100 years', 3, 'v1', 'g', 's', 't', int4send(n), '{}', '1'
			FROM generate_series(1, 1000000) n`,
			`ANALYZE cap_received`)
	})
	b.Run("mysql", func(b *testing.B) {
		server := testenv.StartMySQL(b).DSN
		harness.Must(b, harness.OpenStore(b, "mariadb", server+"mysql", 1).DB().Exec("CREATE DATABASE failed").Error)
		benchmarkFailedRows(b, harness.OpenStore(b, "mariadb", server+"failed", 4),
			`INSERT INTO cap_received (id, added_at, updated_at, expires_at, status, version, group_name, subscriber, name, message_id, size, headers, body)
			WITH RECURSIVE c(i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM c WHERE i < 999)
			SELECT UNHEX(LPAD(HEX(1000 * a.i + b.i), 32, '0')), 1, 1, 4e15, 3, 'v1', 'g', 's', 't', 1000 * a.i + b.i, 3, '{}', '1' FROM c AS a JOIN c AS b`,
			`ANALYZE TABLE cap_received`)
	})
}

func benchmarkFailedRows(b *testing.B, store *gormstore.Store, fill ...string) {
	b.Helper()
	harness.Must(b, store.Migrate(b.Context()))
	for _, statement := range fill {
		harness.Must(b, store.DB().Exec(statement).Error)
	}
	b.Run("a round of a saga participant", func(b *testing.B) {
		failed := storage.Filter{Box: storage.Inbox, Group: "g", Subscriber: "s", States: []storage.State{storage.StateFailed}}
		for b.Loop() {
			page := storage.Page{Limit: storage.MaxPage, Content: true}
			for range 2 {
				listing, err := store.List(b.Context(), failed, page)
				if err != nil || len(listing.Rows) != storage.MaxPage {
					b.Fatalf("%d rows, and the error %v", len(listing.Rows), err)
				}
				page.After = listing.Next
			}
		}
	})
	b.Run("the count of the gauges", func(b *testing.B) {
		for b.Loop() {
			_, err := store.Count(b.Context(), storage.CountQuery{Box: storage.Inbox, Version: "v1", Most: operator.MostCounted, SkipSucceeded: true})
			harness.Must(b, err)
		}
	})
}

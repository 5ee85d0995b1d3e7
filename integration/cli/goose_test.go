package cli

import (
	"bytes"
	"context"
	"testing"
	"testing/fstest"

	"github.com/pressly/goose/v3"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/cli"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/transport/memqueue"
)

// This is the recipe "With goose" of docs/schema.md.
func TestGooseAppliesTheExportedMigrations(t *testing.T) {
	t.Parallel()
	harness.EachStore(t, func(t *testing.T, store *gormstore.Store) { //nolint:thelper // it is the test
		name := store.DB().Name()
		file := bytes.NewBufferString("-- +goose Up\n")
		env := cli.Env{Stdout: file, Stderr: t.Output(), Getenv: func(string) string { return "" }}
		if code := cli.Run(t.Context(), []string{"migrate", "sql", "--dialect", name}, env); code != 0 {
			t.Fatalf("exit code %d", code)
		}
		pool, err := store.DB().DB()
		harness.Must(t, err)
		dialect := map[string]goose.Dialect{"postgres": goose.DialectPostgres, "mysql": goose.DialectMySQL, "sqlite": goose.DialectSQLite3}[name]
		provider, err := goose.NewProvider(dialect, pool, fstest.MapFS{"00002_gocap.sql": {Data: file.Bytes()}})
		harness.Must(t, err)
		_, err = provider.Up(t.Context())
		harness.Must(t, err)
		if pending, err := store.PendingMigrations(t.Context()); err != nil || len(pending) > 0 {
			t.Errorf("%d migrations are pending: %v", len(pending), err)
		}

		bus := harness.StartBus(t, store, memqueue.New(memqueue.Config{}), func(o *cap.Options) { o.SkipMigrations = true },
			harness.WithSubscriptions(harness.Subscribe("t", func(context.Context, int) error { return nil })))
		harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "t", 1))
		testwait.Eventually(t, "the message is handled", func() bool {
			return harness.Int(t, store.DB(), "SELECT count(*) FROM cap_received WHERE status = ?", int(storage.Succeeded)) == 1
		})
	})
}

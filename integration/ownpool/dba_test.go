package ownpool

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage/gormstore"
)

func wantSchemaError(t *testing.T, store *gormstore.Store, parts ...string) error {
	t.Helper()
	bus := harness.NewBus(t, store, newQueue())
	err := bus.Start(t.Context())
	harness.Stop(t, bus)
	if !errors.Is(err, gormstore.ErrSchema) {
		t.Fatalf("Start: %v, want ErrSchema", err)
	}
	for _, part := range parts {
		if !strings.Contains(err.Error(), part) {
			t.Errorf("%q is not in: %v", part, err)
		}
	}
	return err
}

func TestColumnsThatMustAllowNull(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	for kind, alter := range map[string]struct{ key, number, moment, onlyDefault string }{
		"mariadb": {
			"MODIFY %s VARBINARY(255) NOT NULL DEFAULT ''", "MODIFY %s BIGINT NOT NULL DEFAULT 0", "MODIFY %s BIGINT NOT NULL DEFAULT 0",
			"MODIFY %s BIGINT NULL DEFAULT 0",
		},
		"postgres": {
			"ALTER %s SET NOT NULL, ALTER %[1]s SET DEFAULT ''", "ALTER %s SET NOT NULL, ALTER %[1]s SET DEFAULT 0", "ALTER %s SET NOT NULL, ALTER %[1]s SET DEFAULT now()",
			"ALTER %s SET DEFAULT now()",
		},
	} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			store := storeOn(t, openGORM(t, dialector(kind, harness.NewDSN(t, kind), nil)))
			harness.Must(t, store.MigrateSagas(t.Context()))
			change := func(table, column, how string) {
				exec(t, store.DB(), "ALTER TABLE "+table+" "+fmt.Sprintf(how, column))
			}

			change("cap_published", "ordering_key", alter.key)
			change("cap_sagas", "due_micros", alter.number)
			bus := harness.StartBus(t, store, newQueue())
			harness.WantNote(t, bus, "cap_published.ordering_key is NOT NULL")
			harness.WantNote(t, bus, "cap_sagas.due_micros is NOT NULL")
			harness.Stop(t, bus)

			exec(t, store.DB(), "DELETE FROM cap_instances")
			change("cap_published", "owner", alter.number)
			change("cap_received", "due_at", alter.moment)
			change("cap_instances", "ended_at", alter.moment)
			change("cap_published", "expires_at", alter.onlyDefault)
			err := wantSchemaError(t, store, "cap_published.owner is NOT NULL", "cap_received.due_at is NOT NULL",
				"cap_instances.ended_at is NOT NULL", "cap_published.expires_at has a default")
			if strings.Contains(err.Error(), "ordering_key") {
				t.Errorf("the error names a column that only some buses set to NULL: %v", err)
			}
		})
	}
}

func TestMigratedColumnsGiveNoWarning(t *testing.T) {
	t.Parallel()
	harness.EachStore(t, func(t *testing.T, store *gormstore.Store) {
		t.Helper()
		ctx := t.Context()
		harness.Must(t, errors.Join(store.Migrate(ctx), store.MigrateSagas(ctx), store.MigrateSchedules(ctx), store.MigrateTenants(ctx), store.Check(ctx)))
		if harness.Mentions(harness.Risks(store), "NULL") {
			t.Errorf("risks: %q", store.Risks())
		}
	})
}

// docs/schema.md lists these changes.
func TestWhatADBAMayChange(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	store := storeOn(t, openGORM(t, dialector("mariadb", harness.NewDSN(t, "mariadb"), nil)))
	for _, table := range []string{"cap_published", "cap_received"} {
		exec(t, store.DB(), "ALTER TABLE "+table+" COMMENT 'messages', DEFAULT COLLATE utf8mb4_general_ci, MODIFY seq BIGINT UNSIGNED NOT NULL AUTO_INCREMENT,"+
			" MODIFY status SMALLINT NOT NULL DEFAULT 0, ADD created DATETIME NOT NULL DEFAULT CURRENT_TIMESTAMP, ADD KEY idx_created (created)")
	}
	bus := harness.StartBus(t, store, newQueue(), harness.WithSubscriptions(billOn(store.ContextDB())))
	publishAndAwait(t, bus, store.DB())
	if harness.Mentions(harness.Risks(store), "column") {
		t.Errorf("risks: %q", store.Risks())
	}
	harness.Stop(t, bus)
	exec(t, store.DB(), "ALTER TABLE cap_received RENAME INDEX by_due TO idx_due")
	_ = wantSchemaError(t, store, "no index by_due", "the name must stay")
}

package repositories

import (
	"context"
	"database/sql"
	"errors"
	"testing"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/saga"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport/memqueue"
)

func waitingSaga() saga.Definition[int] {
	return saga.Definition[int]{Name: "order", Steps: []saga.Step[int]{{Name: "approve", Action: saga.Await(func(*int, int) {}), Timeout: harness.Never}}}
}

// idleTenantBus returns a bus that is not started, and so uses no connection.
func idleTenantBus(t *testing.T, store harness.Store) *cap.Bus {
	t.Helper()
	harness.Must(t, errors.Join(store.Migrate(t.Context()), store.MigrateSagas(t.Context())))
	return harness.NewBus(t, store, memqueue.New(memqueue.Config{}), func(o *cap.Options) { o.TenantHeader = "tenant" })
}

func startSagaOf(ctx context.Context, bus *cap.Bus, tx cap.Tx, tenant, id string) error {
	_, err := waitingSaga().Start(cap.ContextWithTenant(ctx, tenant), bus, tx, id, 0)
	return err
}

func TestAnotherTenantsSagaIsRefusedInTheCallersTransaction(t *testing.T) {
	t.Parallel()
	harness.EachDatabase(t, func(t *testing.T, kind string) {
		t.Helper()
		store := harness.OpenAnyStore(t, kind, harness.NewDSN(t, kind), 4)
		bus := idleTenantBus(t, store)
		if pooled, ok := store.(interface{ DB() *gorm.DB }); ok {
			db, err := pooled.DB().DB()
			harness.Must(t, err)
			db.SetMaxOpenConns(1)
		}
		harness.Must(t, startSagaOf(t.Context(), bus, cap.NoTx, "a", "committed"))
		harness.Must(t, bus.JoinTx(t.Context(), func(ctx context.Context, tx cap.Tx) error {
			harness.Must(t, startSagaOf(ctx, bus, tx, "a", "own"))
			for _, id := range []string{"committed", "own"} {
				harness.Must(t, startSagaOf(ctx, bus, tx, "a", id))
				if err := startSagaOf(ctx, bus, tx, "b", id); !errors.Is(err, saga.ErrOtherTenant) {
					t.Errorf("Start of the saga %q: %v", id, err)
				}
			}
			return nil
		}))
		if err := waitingSaga().Abort(cap.ContextWithTenant(t.Context(), "b"), bus, "own", "no"); !errors.Is(err, saga.ErrOtherTenant) {
			t.Errorf("Abort: %v", err)
		}
	})
}

func TestAnotherTenantsSagaIsRefusedBehindAnOlderSnapshot(t *testing.T) {
	t.Parallel()
	store := harness.NewStore(t, "mariadb")
	bus := idleTenantBus(t, store)
	err := store.DB().Transaction(func(tx *gorm.DB) error {
		harness.Int(t, tx, "SELECT count(*) FROM cap_sagas")
		harness.Must(t, startSagaOf(t.Context(), bus, cap.NoTx, "a", "7"))
		return startSagaOf(t.Context(), bus, tx, "b", "7")
	}, &sql.TxOptions{Isolation: sql.LevelRepeatableRead})
	if !errors.Is(err, saga.ErrOtherTenant) && !errors.Is(err, storage.ErrConflict) { // the second with innodb_snapshot_isolation
		t.Errorf("Start: %v", err)
	}
}

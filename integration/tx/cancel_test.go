package tx

import (
	"context"
	"database/sql"
	"errors"
	"strconv"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/pgxstore"
)

func TestCancelInASnapshotBlocksNoPublisherAndHidesNoMessage(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"postgres", "mariadb"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			store, id := smallLedger(t, kind), cap.NewID()
			harness.Must(t, store.Migrate(t.Context()))
			bus, tx := harness.NewBus(t, store, nil), store.DB().Begin(&sql.TxOptions{Isolation: sql.LevelRepeatableRead})
			defer tx.Rollback()
			if err := bus.Cancel(cap.ContextWithTx(t.Context(), tx), id); !errors.Is(err, operator.ErrNotFound) {
				t.Fatalf("before it exists: %v", err)
			}
			harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "t", 1, cap.WithID(id), cap.WithDelay(time.Hour)))
			if err := bus.Cancel(cap.ContextWithTx(t.Context(), tx), id); !errors.Is(err, storage.ErrConflict) {
				t.Fatalf("in an older snapshot: %v", err)
			}
			other := harness.NewBus(t, harness.NewStore(t, "sqlite"), nil)
			harness.Must(t, other.Migrate(t.Context()))
			harness.Must(t, other.InTx(t.Context(), func(ctx context.Context, _ cap.Tx) error { return bus.Cancel(ctx, id) }))
		})
	}
}

// onPoolOf returns a store whose pool has n connections.
func onPoolOf(t *testing.T, kind string, n int) *gormstore.Store {
	t.Helper()
	if kind != "pgx" {
		return harness.OpenStore(t, kind, harness.NewDSN(t, kind), n)
	}
	pool, err := pgxpool.New(t.Context(), harness.WithSetting(t, harness.NewPostgres(t), "pool_max_conns", strconv.Itoa(n)))
	harness.Must(t, err)
	t.Cleanup(pool.Close)
	store := pgxstore.New(pool, pgxstore.Config{})
	t.Cleanup(func() { harness.Must(t, store.Close()) })
	return store
}

func TestCallsInATransactionOnAnExhaustedPool(t *testing.T) {
	t.Parallel()
	for _, kind := range append(harness.Kinds(), "pgx") {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			ctx, cancel := context.WithTimeout(t.Context(), testwait.Timeout)
			defer cancel()
			store, due := onPoolOf(t, kind, 4), cap.NewID()
			bus := harness.NewBus(t, store, nil, func(o *cap.Options) { o.Timers = true })
			harness.Must(t, bus.Migrate(ctx))
			harness.Must(t, bus.Publish(ctx, cap.NoTx, "t", 1, cap.WithID(due), cap.WithKey("k")))
			calls := func(ctx context.Context, tx cap.Tx) error {
				for id, want := range map[string]error{cap.NewID(): operator.ErrNotFound, due: operator.ErrNotDelayed} {
					if err := bus.Cancel(ctx, id); !errors.Is(err, want) {
						t.Errorf("Cancel returned %v, want %v", err, want)
					}
				}
				_, err := bus.CancelTimer(ctx, tx, cap.NewID())
				return errors.Join(err, bus.Publish(ctx, tx, "t", 1, cap.WithID(cap.NewID()), cap.WithKey("k")),
					bus.Publish(ctx, tx, "t", 1, cap.WithTimer(cap.NewID()), cap.WithDelay(time.Hour)))
			}
			harness.Concurrently(16, 16, func(int) { harness.Must(t, bus.InTx(ctx, calls)) })
			if kind == "sqlite" { // it has one transaction at a time
				return
			}
			begin := func(level sql.IsolationLevel) context.Context {
				tx, err := store.Begin(storage.ContextWithIsolation(ctx, level))
				harness.Must(t, err)
				t.Cleanup(func() { harness.Must(t, tx.Rollback()) })
				return cap.ContextWithTx(ctx, tx.Value())
			}
			snapshots := []context.Context{begin(sql.LevelRepeatableRead), begin(sql.LevelRepeatableRead), begin(sql.LevelRepeatableRead)}
			harness.Must(t, calls(begin(sql.LevelReadCommitted), nil))
			if err := bus.Cancel(snapshots[0], cap.NewID()); !errors.Is(err, storage.ErrConflict) {
				t.Errorf("in a snapshot: %v", err)
			}
		})
	}
}

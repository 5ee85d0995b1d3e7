package tx

import (
	"context"
	"database/sql"
	"errors"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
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

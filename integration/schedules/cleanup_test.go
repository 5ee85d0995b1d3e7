package schedules

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage"
)

// A MongoDB transaction cannot write a document that was deleted after its first statement.
func TestCleanupOfANameDuringATransactionIsARetryableConflict(t *testing.T) {
	t.Parallel()
	store := harness.OpenAnyStore(t, harness.MongoDB, harness.NewDSN(t, harness.MongoDB), 4)
	bus := harness.NewBus(t, store, nil, func(o *cap.Options) { o.Timers = true })
	harness.Must(t, bus.Migrate(t.Context()))
	harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "t", "due", cap.WithTimer("cart")))
	set := func(ctx context.Context, tx cap.Tx) error {
		return bus.Publish(ctx, tx, "t", "later", cap.WithTimer("cart"), cap.WithDelay(time.Hour))
	}
	purge := func() bool {
		n, err := store.PurgeSchedules(t.Context(), 1)
		harness.Must(t, err)
		return n == 1
	}
	err := bus.InTx(t.Context(), func(ctx context.Context, tx cap.Tx) error {
		harness.Must(t, bus.Publish(ctx, tx, "t", "takes the snapshot"))
		testwait.Eventually(t, "the expired name is deleted", purge)
		return set(ctx, tx)
	})
	if !errors.Is(err, storage.ErrConflict) {
		t.Fatalf("the transaction returned %v, want ErrConflict", err)
	}
	harness.Must(t, bus.InTx(t.Context(), set))
	if cancelled, err := bus.CancelTimer(t.Context(), cap.NoTx, "cart"); err != nil || !cancelled {
		t.Errorf("CancelTimer returned %t, %v after the transaction was repeated", cancelled, err)
	}
}

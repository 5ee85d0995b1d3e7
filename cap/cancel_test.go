package cap_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/storage"
)

func TestCancelJoinsAnotherBusOnlyOnTheSameStorage(t *testing.T) {
	t.Parallel()
	r, id, rollback := newRig(t, cap.Options{}), cap.NewID(), errors.New("roll back")
	mustDo(t, r.Publish(t.Context(), cap.NoTx, "t", "timer", cap.WithID(id), cap.WithDelay(time.Hour)))
	for _, c := range []struct {
		other *rig
		left  int
	}{{r.again(t, cap.Options{}), 1}, {newRig(t, cap.Options{}), 0}} {
		err := c.other.InTx(t.Context(), func(ctx context.Context, _ cap.Tx) error {
			mustDo(t, r.Cancel(ctx, id))
			return rollback
		})
		if left := len(r.store.Records(storage.Outbox)); !errors.Is(err, rollback) || left != c.left {
			t.Errorf("InTx returned %v and left %d timers, want %d", err, left, c.left)
		}
	}
}

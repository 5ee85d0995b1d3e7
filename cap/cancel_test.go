package cap_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/storage"
)

func TestCancelJoinsAnotherBusOnlyOnTheSameStorage(t *testing.T) {
	t.Parallel()
	r, id, rollback := testrig.New(t, cap.Options{}), cap.NewID(), errors.New("roll back")
	testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", "timer", cap.WithID(id), cap.WithDelay(time.Hour)))
	for _, c := range []struct {
		other *testrig.Rig
		left  int
	}{{r.Again(t, cap.Options{}), 1}, {testrig.New(t, cap.Options{}), 0}} {
		err := c.other.InTx(t.Context(), func(ctx context.Context, _ cap.Tx) error {
			testrig.MustDo(t, r.Cancel(ctx, id))
			return rollback
		})
		if left := len(r.Store.Records(storage.Outbox)); !errors.Is(err, rollback) || left != c.left {
			t.Errorf("InTx returned %v and left %d timers, want %d", err, left, c.left)
		}
	}
}

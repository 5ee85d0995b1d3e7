package jobs

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
)

// During a move, the old queue's handler and the new one call the same function, which enqueues a further job.
func TestSharedFunctionEnqueuesFromTheOldAndTheNewHandler(t *testing.T) {
	t.Parallel()
	store := harness.NewStore(t, "mysql")
	api, db := newAPI(t, store), store.ContextDB()
	shared := func(ctx context.Context, job string) error {
		return db.WithContext(ctx).Transaction(func(tx *gorm.DB) error { return api.Publish(ctx, tx, "follow-up", job) })
	}

	if err := api.Publish(t.Context(), nil, "follow-up", "nil outside a handler"); !errors.Is(err, cap.ErrNoTx) {
		t.Errorf("got %v, want ErrNoTx", err)
	}
	harness.Must(t, shared(t.Context(), "old handler"))

	failOnce := func(ctx context.Context, _ string) error {
		info, _ := cap.InfoFromContext(ctx)
		if err := shared(ctx, fmt.Sprint("attempt ", info.Attempt)); err != nil {
			return err
		}
		if info.Attempt == 1 {
			return harness.ErrRollback
		}
		return nil
	}
	j := new(harness.Journal)
	harness.Must(t, api.Publish(t.Context(), cap.NoTx, "job", "x"))
	startWorker(t, store, harness.Subscribe("job", failOnce), harness.Subscribe("follow-up", j.Handle))
	j.WaitExactly(t, store.DB(), []string{"old handler", "attempt 2"})
}

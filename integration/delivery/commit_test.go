package delivery

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/pgxstore"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

// TestNoTransactionWhileSending covers the storages on database/sql.
func TestCommitsContinueWhileASendHangs(t *testing.T) {
	t.Parallel()
	for name, open := range map[string]func(*testing.T) storage.Storage{"pgx": newPgxStore, "mongodb": newMongoStore} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			queue := memqueue.New(memqueue.Config{})
			var seen harness.Journal
			bus := harness.StartBus(t, open(t), queue, harness.WithSubscriptions(harness.Subscribe("paid", seen.Handle)))
			hang := make(chan struct{})
			release := sync.OnceFunc(func() { close(hang) })
			t.Cleanup(release)
			var hanging atomic.Bool
			queue.SetFaults(memqueue.Faults{Refuse: func(*transport.Message) error {
				hanging.Store(true)
				<-hang
				return nil
			}})

			want := []string{"first", "second", "third"}
			for _, body := range want {
				harness.Must(t, bus.InTx(t.Context(), func(ctx context.Context, tx cap.Tx) error { return bus.Publish(ctx, tx, "paid", body) }))
				testwait.Eventually(t, "a send hangs", hanging.Load)
			}
			release()
			seen.WaitFor(t, want)
		})
	}
}

func newPgxStore(t *testing.T) storage.Storage {
	t.Helper()
	pool, err := pgxpool.New(context.WithoutCancel(t.Context()), harness.NewPostgres(t))
	harness.Must(t, err)
	t.Cleanup(pool.Close)
	store := pgxstore.New(pool, pgxstore.Config{})
	t.Cleanup(func() { harness.Must(t, store.Close()) })
	return store
}

func newMongoStore(t *testing.T) storage.Storage {
	t.Helper()
	return harness.OpenAnyStore(t, harness.MongoDB, harness.NewMongoDB(t), 0)
}

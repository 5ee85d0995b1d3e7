package tx

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/pgxstore"
	"github.com/capbus/gocap/transport/memqueue"
)

// Two buses have as many workers as the pool has connections, and each handler needs a second one.
func TestBusesShareTheLimitOfTheirPool(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"one store", "postgres", "mariadb", "pgx"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			var handled atomic.Int64
			started := make(chan struct{})
			for i, store := range storesOnOnePool(t, kind, 8) {
				sub := harness.Subscribe("t", func(ctx context.Context, _ string) error {
					<-started
					if _, err := cap.TxFromContext(ctx); err != nil {
						return err
					}
					<-time.After(100 * time.Millisecond) // the other workers begin their transactions
					err := store.DB().WithContext(ctx).Exec("SELECT 1").Error
					if err == nil {
						handled.Add(1)
					}
					return err
				})
				bus := harness.StartBus(t, store, memqueue.New(memqueue.Config{}), harness.WithSubscriptions(sub), func(o *cap.Options) {
					o.Version = fmt.Sprint("v", i)
					o.FallbackWindow = 2 * harness.ShortLease
				})
				harness.PublishRange(t, bus, "t", 0, 30)
				testwait.Eventually(t, "all workers have a message", func() bool { return bus.Health(t.Context()).Groups[0].Handlers == 4 })
			}
			<-time.After(harness.ShortLease) // the first heartbeat of each store reserves a connection
			close(started)
			testwait.Eventually(t, "all are handled", func() bool { return handled.Load() >= 60 })
		})
	}
}

func storesOnOnePool(t *testing.T, kind string, conns int32) (stores [2]*gormstore.Store) {
	t.Helper()
	switch kind {
	case "one store":
		stores[0] = harness.OpenStore(t, "postgres", harness.NewPostgres(t), int(conns))
		stores[1] = stores[0]
	case "pgx":
		cfg, err := pgxpool.ParseConfig(harness.NewPostgres(t))
		harness.Must(t, err)
		cfg.MaxConns = conns
		pool, err := pgxpool.NewWithConfig(t.Context(), cfg)
		harness.Must(t, err)
		t.Cleanup(pool.Close)
		for i := range stores {
			stores[i] = pgxstore.New(pool, pgxstore.Config{})
			t.Cleanup(func() { harness.Must(t, stores[i].Close()) })
		}
	default:
		stores[0] = harness.OpenStore(t, kind, harness.NewDSN(t, kind), int(conns))
		stores[1] = gormstore.New(stores[0].DB(), gormstore.Config{AllowLoss: kind == "sqlite"})
		t.Cleanup(func() { harness.Must(t, stores[1].Close()) })
	}
	return stores
}

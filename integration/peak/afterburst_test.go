package peak

import (
	"context"
	"database/sql"
	"sync"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/transport/memqueue"
)

// burst uses n connections at once.
func burst(t *testing.T, pool *sql.DB, n int) {
	t.Helper()
	var taken sync.WaitGroup
	taken.Add(n)
	harness.Concurrently(n, n, func(int) {
		conn, err := pool.Conn(t.Context())
		taken.Done()
		harness.Must(t, err)
		taken.Wait()
		harness.Must(t, conn.Close())
	})
}

func TestTimedIdleServiceReturnsTheConnectionsOfABurst(t *testing.T) { //nolint:paralleltest // it measures real time
	testenv.Timed(t)
	const ofTheBus = 4
	pools := map[string]*sql.DB{}
	for _, kind := range []string{"postgres", "mariadb"} {
		store := harness.OpenStore(t, kind, harness.NewDSN(t, kind), 20)
		harness.StartBus(t, store, memqueue.New(memqueue.Config{}),
			harness.WithSubscriptions(harness.Subscribe("t", func(context.Context, int) error { return nil })),
			func(o *cap.Options) {
				o.FallbackWindow = 0
				o.PollInterval = 0
			})
		pool, err := store.DB().DB()
		harness.Must(t, err)
		pools[kind] = pool
	}
	for _, pool := range pools {
		burst(t, pool, 16)
	}
	time.Sleep(15 * time.Second)
	for kind, pool := range pools {
		if open := pool.Stats().OpenConnections; open > ofTheBus {
			t.Errorf("%s: %d connections are open", kind, open)
		}
	}
}

package jobs

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage"
)

// silent hides the announcements of a storage.
type silent struct{ storage.Storage }

// probeFinds publishes jobs that only a worker's probes can find, and checks that each runs once.
func probeFinds(t *testing.T, open func() harness.Store, change ...func(*cap.Options)) {
	t.Helper()
	store := open()
	api := newAPI(t, silent{store})
	want := []string{"first"}
	harness.Must(t, api.Publish(t.Context(), cap.NoTx, "job", want[0])) // the worker's start finds it
	j := new(harness.Journal)
	startProcess(t, open(), append(change, harness.WithSubscriptions(harness.Subscribe("job", j.Handle)), withoutPolls)...)
	for _, name := range []string{"second", "third", "fourth"} {
		j.Wait(t, len(want))
		harness.Must(t, api.Publish(t.Context(), cap.NoTx, "job", name))
		want = append(want, name)
	}
	j.Wait(t, len(want))
	harness.WaitStoreIdle(t, store)
	j.Exactly(t, want)
}

func TestWorkerFindsUnannouncedJobsWithoutAPoll(t *testing.T) {
	t.Parallel()
	harness.EachDatabase(t, func(t *testing.T, kind string) {
		t.Helper()
		for _, locked := range []bool{false, true} {
			dsn := harness.NewDSN(t, kind)
			open := func() harness.Store { return harness.OpenAnyStore(t, kind, dsn, 6) }
			probeFinds(t, open, func(o *cap.Options) { o.UseStorageLock = locked })
		}
	})
}

func TestWorkerProbesThroughPgBouncer(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	pooled := harness.WithSetting(t, testenv.StartPgBouncer(t, testenv.StartPostgres(t).DSN).DSN, "default_query_exec_mode", "exec")
	probeFinds(t, func() harness.Store { return openPostgres(t, pooled) })
}

func TestWorkerMakesNoProbeOnAFullPool(t *testing.T) {
	t.Parallel()
	const conns = 4
	store := harness.OpenStore(t, "postgres", harness.NewDSN(t, "postgres"), conns)
	api := newAPI(t, silent{store})
	harness.Must(t, api.Publish(t.Context(), cap.NoTx, "job", "first"))
	var probes atomic.Int64
	counted := faultstore.Wrap(store, faultstore.Hooks{
		TakeOver: func(ctx context.Context, m faultstore.Member, q storage.Query) ([]*storage.Record, error) {
			if !q.Unowned {
				return m.TakeOver(ctx, q)
			}
			probes.Add(1)
			return nil, nil // it does not wait for a connection, so a further probe could follow
		},
	})
	j := new(harness.Journal)
	startProcess(t, counted, harness.WithSubscriptions(harness.Subscribe("job", j.Handle)), withoutPolls)
	j.Wait(t, 1)
	harness.WaitStoreIdle(t, store)
	testwait.Eventually(t, "the worker probes", func() bool { return probes.Load() > 1 })

	pool, err := store.DB().DB()
	harness.Must(t, err)
	requests, finish := context.WithCancel(t.Context())
	defer finish()
	for range 2 * conns {
		go func() { _, _ = pool.BeginTx(requests, nil) }() // the end of the context rolls it back
	}
	testwait.Eventually(t, "the pool is full", func() bool { return pool.Stats().InUse == pool.Stats().MaxOpenConnections })
	before := probes.Load()
	time.Sleep(500 * time.Millisecond)
	if n := probes.Load() - before; n > 1 { // one may have been under way
		t.Errorf("%d probes on a full pool", n)
	}
	finish()
	before = probes.Load()
	testwait.Eventually(t, "the worker probes again", func() bool { return probes.Load() > before })
}

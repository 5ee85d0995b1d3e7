package jobs

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage"
)

// silent hides the announcements of a storage.
type silent struct{ storage.Storage }

// newSilentAPI migrates through the store, because silent also hides that ability from the bus.
func newSilentAPI(t *testing.T, store harness.Store) *cap.Bus {
	t.Helper()
	harness.Must(t, store.Migrate(t.Context()))
	return harness.NewBus(t, silent{store}, nil)
}

// probeFinds publishes jobs that only a worker's probes can find, and checks that each runs once.
func probeFinds(t *testing.T, open func() harness.Store, change ...func(*cap.Options)) {
	t.Helper()
	store := open()
	api := newSilentAPI(t, store)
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

// onPoolOf lets the bus see the pool of a store behind faultstore.Wrap.
type onPoolOf struct {
	storage.Storage

	store storage.Storage
}

func (o onPoolOf) Unwrap() storage.Storage { return o.store }

func TestWorkerMakesNoProbeOnAFullPool(t *testing.T) {
	t.Parallel()
	const conns = 4
	store := harness.OpenStore(t, "postgres", harness.NewDSN(t, "postgres"), conns)
	api := newSilentAPI(t, store)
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
	startProcess(t, onPoolOf{counted, store}, harness.WithSubscriptions(harness.Subscribe("job", j.Handle)), withoutPolls)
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

// A request reads a price that another transaction then changes, which alone is no conflict. A serializable read
// of the outbox between that change and the request's Publish would make it one.
func TestProbeAbortsNoSerializableRequest(t *testing.T) {
	t.Parallel()
	dsn := harness.WithSetting(t, harness.NewDSN(t, "postgres"), "default_transaction_isolation", "serializable")
	store := harness.OpenStore(t, "postgres", dsn, 6)
	api := newSilentAPI(t, store)
	harness.ExecPostgres(t, dsn, "CREATE TABLE prices AS SELECT 1 AS cents")
	worker, err := store.Join(t.Context(), storage.Instance{Box: storage.Outbox, Version: "v1", Lease: time.Hour})
	harness.Must(t, err)
	probe := func(want int) {
		t.Helper()
		recs, err := worker.TakeOver(t.Context(), storage.Query{Lanes: []storage.Lane{{Limit: 10}}, Unowned: true})
		if err != nil || len(recs) != want {
			t.Fatalf("the probe has taken %d jobs, want %d: %v", len(recs), want, err)
		}
	}
	db := store.DB().WithContext(t.Context())
	harness.Must(t, db.Transaction(func(tx *gorm.DB) error {
		harness.Must(t, tx.Exec("SELECT cents FROM prices").Error)
		harness.Must(t, db.Exec("UPDATE prices SET cents = 2").Error)
		probe(0)
		return api.Publish(t.Context(), tx, "job", "order")
	}))
	probe(1)
}

package delivery

import (
	"context"
	"fmt"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

// TestNoTransactionWhileSending: while sends hang, the engine has no
// transaction open in the database, and uses no connection but that of its heartbeats.
func TestNoTransactionWhileSending(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	harness.EachStore(t, func(t *testing.T, store *gormstore.Store) {
		t.Helper()
		q := memqueue.New(memqueue.Config{})
		var fast, slow harness.Journal
		bus := harness.StartBus(t, store, q, harness.WithSubscriptions(harness.Subscribe("fast", fast.Handle), harness.Subscribe("slow", slow.Handle)), func(o *cap.Options) {
			o.PollInterval = 2 * time.Second // leaves idle time between slow polls
		})
		hang := make(chan struct{})
		release := sync.OnceFunc(func() { close(hang) })
		t.Cleanup(release)
		var hanging atomic.Int32
		q.SetFaults(memqueue.Faults{Refuse: func(m *transport.Message) error {
			if m.Topic == "slow" {
				hanging.Add(1)
				<-hang
			}
			return nil
		}})
		stuck := harness.PublishRange(t, bus, "slow", 0, 10)
		testwait.Eventually(t, "a send hangs", func() bool { return hanging.Load() > 0 })
		fast.WaitFor(t, harness.PublishRange(t, bus, "fast", 0, 200))
		pool, err := store.DB().DB()
		harness.Must(t, err)
		reserved := 1
		if store.DB().Name() == "sqlite" {
			reserved = 0
		}
		testwait.Eventually(t, "only the heartbeats have a connection", func() bool { return pool.Stats().InUse == reserved })
		if query := map[string]string{
			"postgres": "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND backend_type = 'client backend' AND xact_start < clock_timestamp() - interval '1 second'",
			"mysql":    "SELECT count(*) FROM information_schema.innodb_trx t JOIN information_schema.processlist p ON p.id = t.trx_mysql_thread_id WHERE p.db = database() AND t.trx_started < now() - interval 1 second",
		}[store.DB().Name()]; query != "" {
			time.Sleep(1500 * time.Millisecond)
			// A slow poll ends eventually; a transaction around a send would not.
			testwait.Eventually(t, "no transaction is open for more than a second", func() bool {
				time.Sleep(200 * time.Millisecond) // innodb_trx is refreshed only after 100 ms without a read
				return harness.Int(t, store.DB(), query) == 0
			})
		}
		release()
		slow.WaitFor(t, stuck)
		harness.WaitIdle(t, store.DB())
	})
}

// TestCleanupUnderLoadDeletesOnlyExpiredRows: a history that has expired all at once is deleted
// in parts while messages are published and handled,
// and nothing else is deleted.
func TestCleanupUnderLoadDeletesOnlyExpiredRows(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	harness.EachStore(t, func(t *testing.T, store *gormstore.Store) {
		t.Helper()
		expired := 20_000
		if store.DB().Name() == "sqlite" { // 20 times as slow under the race detector
			expired = 2000
		}
		var j harness.Journal
		q := memqueue.New(memqueue.Config{})
		const batch = 500
		observed := &purgeObserver{Store: store}
		bus := harness.NewBus(t, observed, q, harness.WithSubscriptions(harness.Subscribe("t", j.Handle)), func(o *cap.Options) {
			o.CollectorCleaningInterval, o.CollectorBatchSize = 50*time.Millisecond, batch
		})
		harness.Must(t, bus.Migrate(t.Context()))
		harness.Must(t, store.DB().Exec(history(store.DB()), expired).Error)
		harness.Start(t, bus)
		var want []string
		budget := testwait.NewBudget(testwait.Timeout)
		for i := 0; harness.Int(t, store.DB(), "SELECT count(*) FROM cap_published WHERE name = 'old'") > 0 || i < 50; i++ {
			if budget.Spent() {
				t.Fatalf("expired rows are left after %s", testwait.Timeout)
			}
			harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "t", fmt.Sprint(i)))
			want = append(want, fmt.Sprint(i))
		}
		j.WaitExactly(t, store.DB(), want)
		if n := harness.Int(t, store.DB(), "SELECT count(*) FROM cap_published"); n != len(want) {
			t.Errorf("%d rows are left, want %d", n, len(want))
		}
		if n := observed.largest.Load(); n == 0 || n > batch {
			t.Errorf("the largest purge deleted %d rows, want 1 to %d", n, batch)
		}
	})
}

// purgeObserver records the most outbox rows that one Purge has deleted.
type purgeObserver struct {
	*gormstore.Store

	largest atomic.Int64
}

func (s *purgeObserver) Purge(ctx context.Context, p storage.Purge) (int, error) {
	n, err := s.Store.Purge(ctx, p)
	if p.Box == storage.Outbox {
		s.largest.Store(max(s.largest.Load(), int64(n)))
	}
	return n, err
}

// history inserts so many rows that expired long ago.
func history(db *gorm.DB) string {
	const columns = "INSERT INTO cap_published (id, version, name, status, added_at, updated_at, expires_at, headers, body) "
	switch db.Name() {
	case "postgres":
		return columns + "SELECT gen_random_uuid(), 'v1', 'old', 2, 'epoch', 'epoch', 'epoch', '', '' FROM generate_series(1, ?)"
	case "mysql":
		return strings.Replace(columns, "body", "body, size", 1) + "SELECT unhex(lpad(hex(seq), 32, '0')), 'v1', 'old', 2, 1, 1, 1, '', '', 0 FROM (SELECT seq FROM seq_1_to_1000000 LIMIT ?) AS s"
	}
	return columns + "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < ?) SELECT randomblob(16), 'v1', 'old', 2, 1, 1, 1, x'', x'' FROM n"
}

// TestMemoryStorageWorksDuringCleanup: many publish and handle in memory while rows
// expire and are deleted every millisecond.
func TestMemoryStorageWorksDuringCleanup(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	store := memstore.New(memstore.Config{})
	var handled atomic.Int64
	bus := harness.StartBus(t, store, memqueue.New(memqueue.Config{}), harness.WithSubscriptions(harness.Subscribe("t", func(context.Context, string) error {
		handled.Add(1)
		return nil
	})), func(o *cap.Options) {
		o.Concurrency, o.CollectorBatchSize = 20, 10
		o.SucceedMessageExpiredAfter, o.CollectorCleaningInterval = time.Millisecond, time.Millisecond
	})
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
	defer cancel()
	var published atomic.Int64
	var all sync.WaitGroup
	for range 20 {
		all.Go(func() {
			for ctx.Err() == nil {
				if err := bus.Publish(context.WithoutCancel(ctx), cap.NoTx, "t", "m"); err != nil {
					t.Error(err)
				}
				published.Add(1)
				_ = store.Records(storage.Inbox) // what a page of messages would ask for
				time.Sleep(time.Millisecond)
			}
		})
	}
	all.Wait()
	testwait.Eventually(t, "all are handled and deleted", func() bool {
		return handled.Load() == published.Load() && len(store.Records(storage.Outbox))+len(store.Records(storage.Inbox)) == 0
	})
	t.Logf("%d messages", handled.Load())
}

func heap() uint64 {
	runtime.GC()
	runtime.GC()
	var ms runtime.MemStats
	runtime.ReadMemStats(&ms)
	return ms.HeapInuse
}

// TestMemoryOfExpiredRowsIsReleased: storage and transport in memory keep nothing of what
// has expired. Not parallel: it measures the heap of the process.
//
//nolint:paralleltest // see above
func TestMemoryOfExpiredRowsIsReleased(t *testing.T) {
	testenv.Full(t)
	store := memstore.New(memstore.Config{})
	var handled atomic.Int64
	bus := harness.StartBus(t, store, memqueue.New(memqueue.Config{}), harness.WithSubscriptions(harness.Subscribe("t", func(context.Context, string) error {
		handled.Add(1)
		return nil
	})), func(o *cap.Options) {
		o.SucceedMessageExpiredAfter, o.CollectorCleaningInterval = 500*time.Millisecond, 50*time.Millisecond
	})
	before := heap()
	const all = 6_000
	body := strings.Repeat("x", 2000)
	for range all / 500 {
		harness.Must(t, bus.InTx(t.Context(), func(ctx context.Context, tx cap.Tx) error {
			for range 500 {
				if err := bus.Publish(ctx, tx, "t", body); err != nil {
					return err
				}
			}
			return nil
		}))
	}
	testwait.Eventually(t, "all are handled and deleted", func() bool {
		return handled.Load() == all && len(store.Records(storage.Outbox))+len(store.Records(storage.Inbox)) == 0
	})
	if after := heap(); after > before+20<<20 {
		t.Errorf("the heap has grown from %d to %d bytes", before, after)
	}
}

// TestLargeBodiesAreNotAllInMemory: what is too large is refused by Publish, and the
// transaction goes on; a backlog of large bodies before slow handlers is not in
// memory as a whole. Not parallel: it measures the heap of the process.
//
//nolint:paralleltest // see above
func TestLargeBodiesAreNotAllInMemory(t *testing.T) {
	testenv.Full(t)
	for _, kind := range harness.Kinds() {
		t.Run(kind, func(t *testing.T) { //nolint:paralleltest // as above
			store := harness.OpenStore(t, kind, harness.NewDSN(t, kind), 4)
			handleLarge(t, store)
		})
	}
}

// largeBacklog inserts inbox rows that await a retry, with bodies of 2*half bytes.
func largeBacklog(db *gorm.DB, rows, half int) error {
	const columns = "INSERT INTO cap_received (id, version, group_name, subscriber, name, status, retries, message_id, due_at, added_at, updated_at, headers, body"
	switch db.Name() {
	case "postgres":
		return db.Exec(columns+") SELECT gen_random_uuid(), 'v1', 'g', 't', 't', 3, 1, convert_to(i::text, 'UTF8'), 'epoch', 'epoch', 'epoch', '', "+
			`convert_to('"' || repeat('AA', ?) || '"', 'UTF8') FROM generate_series(1, ?) AS n(i)`, half, rows).Error
	case "mysql":
		return db.Exec(columns+", size) SELECT unhex(lpad(hex(seq), 32, '0')), 'v1', 'g', 't', 't', 3, 1, seq, 1, 1, 1, '', "+
			`concat('"', repeat('AA', ?), '"'), 2 * ? + 2 FROM (SELECT seq FROM seq_1_to_1000000 LIMIT ?) AS s`, half, half, rows).Error
	}
	return db.Exec(columns+") WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < ?) "+
		`SELECT randomblob(16), 'v1', 'g', 't', 't', 3, 1, i, 1, 1, 1, x'', CAST('"' || hex(zeroblob(?)) || '"' AS BLOB) FROM n`, rows, half).Error
}

func handleLarge(t *testing.T, store *gormstore.Store) {
	t.Helper()
	const body = 1 << 20
	rows := 200
	if store.DB().Name() == "sqlite" { // 20 times as slow under the race detector
		rows = 150
	}
	publisher := harness.NewBus(t, store, memqueue.New(memqueue.Config{}), func(o *cap.Options) { o.MaxBodySize = 2 << 20 })
	harness.Must(t, store.Migrate(t.Context()))
	harness.Must(t, store.DB().Transaction(func(tx *gorm.DB) error {
		err := publisher.Publish(t.Context(), tx, "t", make([]byte, 2<<20)) // more as base64
		if err == nil || !strings.Contains(err.Error(), "Options.MaxBodySize") {
			t.Errorf("a body over the limit: %v", err)
		}
		return publisher.Publish(t.Context(), tx, "t", []byte("goes on"))
	}))
	harness.Must(t, largeBacklog(store.DB(), rows, body/2))
	var handled atomic.Int64
	goOn := make(chan struct{})
	release := sync.OnceFunc(func() { close(goOn) })
	before := heap()
	harness.StartBus(t, store, memqueue.New(memqueue.Config{}), harness.WithSubscriptions(harness.Subscribe("t", func(context.Context, *cap.Message) error {
		handled.Add(1)
		<-goOn
		return nil
	})))
	t.Cleanup(release)
	testwait.Eventually(t, "all workers are busy", func() bool { return handled.Load() == 4 })
	time.Sleep(2 * time.Second)            // many more polls
	grown := int64(heap()) - int64(before) //nolint:gosec // far below
	t.Logf("the heap has grown by %d MiB for %d rows of a MiB", grown>>20, rows)
	if grown > int64(rows)*body/2 {
		t.Errorf("the heap has grown by %d MiB for %d rows of a MiB", grown>>20, rows)
	}
	release()
	testwait.WhileProgressing(t, "all are handled", func() int { return int(handled.Load()) }, func() bool { return handled.Load() == int64(rows)+1 })
	harness.WaitIdle(t, store.DB())
}

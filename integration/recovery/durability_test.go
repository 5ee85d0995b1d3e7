package recovery

import (
	"context"
	"crypto/tls"
	"database/sql"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	mysqldriver "github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5/pgxpool"
	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/idempotency/gormtracker"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/internal/util/backoff"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/mysql"
	"github.com/capbus/gocap/storage/pgxstore"
	"github.com/capbus/gocap/storage/postgres"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
	"github.com/capbus/gocap/transport/sqlqueue"
	"github.com/capbus/gocap/transport/sqlqueue/mysqlqueue"
	"github.com/capbus/gocap/transport/sqlqueue/pgqueue"
)

// crash kills a server, and returns when db reaches it again.
func crash(t *testing.T, server *testenv.Server, db *gorm.DB) {
	t.Helper()
	harness.Must(t, server.Kill())
	harness.Must(t, server.Start(t.Context()))
	testwait.Eventually(t, "the server answers", func() bool { return db.Exec("SELECT 1").Error == nil })
}

func joinAs(t *testing.T, store *gormstore.Store, box storage.Box) storage.Member {
	t.Helper()
	m, err := store.Join(t.Context(), storage.Instance{Box: box, Version: "v1", Lease: harness.Never})
	harness.Must(t, err)
	return m
}

func received(id string) *storage.Record {
	return &storage.Record{ID: ids.New(), Version: "v1", Topic: "t", Group: "g", Subscriber: "s", MessageID: id}
}

// Each write is the last before its crash, because any later synchronous commit would save it.
func TestPostgresWithoutSynchronousCommitKeepsWhatItConfirmed(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	server := testenv.StartPostgres(t, "synchronous_commit=off", "wal_writer_delay=10s", "autovacuum=off")
	store := harness.OpenStore(t, "postgres", server.DSN, 2)
	db := store.DB()
	harness.Must(t, store.Migrate(t.Context()))
	survives := func(name, table string, prepare func() (write func() error)) {
		write := prepare()
		harness.Must(t, db.Exec("CHECKPOINT").Error)
		before := harness.Int(t, db, "SELECT count(*) FROM "+table)
		harness.Must(t, write())
		crash(t, server, db)
		if harness.Int(t, db, "SELECT count(*) FROM "+table) != before+1 {
			t.Errorf("the crash has undone %s", name)
		}
	}
	publishOn := func(open func() *gormstore.Store) func() func() error {
		return func() func() error {
			bus := harness.NewBus(t, open(), memqueue.New(memqueue.Config{}))
			return func() error { return bus.Publish(t.Context(), cap.NoTx, "t", "paid") }
		}
	}
	survives("a publish on postgres.Open", "cap_published", publishOn(func() *gormstore.Store { return harness.OpenStore(t, "postgres", server.DSN, 2) }))
	survives("a publish on a pgx pool", "cap_published", publishOn(func() *gormstore.Store {
		pool, err := pgxpool.New(t.Context(), server.DSN)
		harness.Must(t, err)
		t.Cleanup(pool.Close)
		own := pgxstore.New(pool, pgxstore.Config{})
		t.Cleanup(func() { harness.Must(t, own.Close()) })
		return own
	}))
	survives("a publish on an own pool behind PgBouncer", "cap_published", publishOn(func() *gormstore.Store {
		pool, err := sql.Open("pgx", testenv.StartPgBouncer(t, server.DSN).DSN+"&default_query_exec_mode=exec")
		harness.Must(t, err)
		t.Cleanup(func() { harness.Must(t, pool.Close()) })
		own, err := postgres.OpenDB(pool, gormstore.Config{})
		harness.Must(t, err)
		return own
	}))
	survives("a received message", "cap_received", func() func() error {
		inbox := joinAs(t, harness.OpenStore(t, "postgres", server.DSN, 2), storage.Inbox)
		return func() error {
			_, err := inbox.Accept(t.Context(), received("1"))
			return err
		}
	})
	survives("a tracker's key", "cap_processed", func() func() error {
		tracker := gormtracker.New(harness.OpenStore(t, "postgres", server.DSN, 2).DB(), gormtracker.Config{})
		harness.Must(t, tracker.Migrate(t.Context()))
		return func() error { return tracker.MarkAsProcessed(t.Context(), "1") }
	})
	survives("a send to the SQL queue", "cap_queue_deliveries", func() func() error {
		queue := sqlqueue.New(sqlqueue.Config{Driver: pgqueue.Driver(), DSN: server.DSN})
		t.Cleanup(func() { harness.Must(t, queue.Close()) })
		harness.Must(t, queue.Declare(t.Context(), transport.Source{Group: "g", Topics: []string{"t"}}))
		return func() error {
			return errors.Join(queue.Send(t.Context(), []*transport.Message{{ID: "1", Topic: "t"}})...)
		}
	})
}

func stockMariaDB(t *testing.T, settings ...string) (server *testenv.Server, dsn string) {
	t.Helper()
	server = testenv.StartMariaDB(t, settings...)
	harness.Must(t, harness.OpenStore(t, "mariadb", server.DSN, 1).DB().Exec("CREATE DATABASE shop").Error)
	return server, server.DSN + "shop"
}

// A commit under a lazy redo log stands for one that is visible and still waits for the disk.
func TestMariaDBHasOnItsDiskWhatAMemberActsOn(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	for name, settings := range map[string][]string{
		"without a binary log":                  nil,
		"with a binary log":                     {"log-bin=binlog", "sync-binlog=1"},
		"with a binary log of another database": {"log-bin=binlog", "sync-binlog=1", "binlog-do-db=other"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			wantOnDiskWhatAMemberActsOn(t, settings)
		})
	}
}

func wantOnDiskWhatAMemberActsOn(t *testing.T, settings []string) {
	t.Helper()
	server, dsn := stockMariaDB(t, append(settings, "innodb-flush-log-at-timeout=2700", "innodb-stats-persistent=OFF")...)
	store := harness.OpenStore(t, "mariadb", dsn, 4)
	db := store.DB()
	harness.Must(t, store.Migrate(t.Context()))
	unflushed := func(write func() error) {
		harness.Must(t, db.Exec("SET GLOBAL innodb_flush_log_at_trx_commit = 0").Error)
		harness.Must(t, write())
		harness.Must(t, db.Exec("SET GLOBAL innodb_flush_log_at_trx_commit = 1").Error)
	}

	outbox := joinAs(t, store, storage.Outbox)
	unflushed(func() error {
		return db.Transaction(func(tx *gorm.DB) error {
			w, err := store.Bind(tx)
			harness.Must(t, err)
			return w.Append(t.Context(), &storage.Record{ID: ids.New(), Version: "v1", Topic: "t", Owner: outbox.Number()})
		})
	})
	due, _, err := outbox.Due(t.Context(), storage.Query{Lanes: []storage.Lane{{Limit: 1}}})
	harness.Must(t, err)
	crash(t, server, db)
	if n := harness.Int(t, db, "SELECT count(*) FROM cap_published"); n != 1 || len(due) != 1 {
		t.Errorf("the poll has returned %d messages, and the crash has left %d", len(due), n)
	}

	inbox := joinAs(t, store, storage.Inbox)
	accept := func() error {
		_, err := inbox.Accept(t.Context(), received("1"))
		return err
	}
	unflushed(accept)
	harness.Must(t, accept())
	crash(t, server, db)
	if harness.Int(t, db, "SELECT count(*) FROM cap_received") != 1 {
		t.Error("the crash has undone a message whose duplicate was acknowledged")
	}
}

func TestCrashesUnderLoadLoseNothingAndSendNoPhantom(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	t.Run("postgres without synchronous_commit", func(t *testing.T) {
		t.Parallel()
		server := testenv.StartPostgres(t, "synchronous_commit=off")
		crashUnderLoad(t, server, harness.OpenStore(t, "postgres", server.DSN, 0))
	})
	t.Run("stock mariadb", func(t *testing.T) {
		t.Parallel()
		server, dsn := stockMariaDB(t)
		crashUnderLoad(t, server, harness.OpenStore(t, "mariadb", dsn, 0))
	})
	t.Run("mariadb with a binary log of another database", func(t *testing.T) {
		t.Parallel()
		server, dsn := stockMariaDB(t, "log-bin=binlog", "sync-binlog=1", "binlog-do-db=other")
		crashUnderLoad(t, server, harness.OpenStore(t, "mariadb", dsn, 0))
	})
}

// crashUnderLoad receives in another database, which a crash does not take back with the orders.
func crashUnderLoad(t *testing.T, server *testenv.Server, store *gormstore.Store) {
	t.Helper()
	harness.WithOrderTables(t, store)
	queue := memqueue.New(memqueue.Config{})
	var confirmed, handled harness.Journal
	record := subscribe.To("order.placed", func(ctx context.Context, o harness.Order) error { return handled.Handle(ctx, o.ID) }, subscribe.Group("record"))
	harness.StartBus(t, harness.NewStore(t, "sqlite"), queue, harness.WithSubscriptions(record))
	bus := harness.StartBus(t, store, queue, harness.WithShortLease)
	placing, stop := context.WithCancel(t.Context())
	var writers sync.WaitGroup
	defer writers.Wait()
	defer stop()
	var orders atomic.Int64
	for range 8 {
		writers.Go(func() {
			for placing.Err() == nil {
				id := fmt.Sprint(orders.Add(1))
				if harness.PlaceOrder(placing, bus, store, id) == nil {
					confirmed.Add(id)
				} else {
					backoff.Sleep(placing, 50*time.Millisecond)
				}
			}
		})
	}
	for range 3 {
		handled.Wait(t, confirmed.Len()+100)
		crash(t, server, store.DB())
	}
	stop()
	writers.Wait()
	harness.WaitIdle(t, store.DB())
	stored := harness.Strings(t, store.DB(), "SELECT id FROM orders")
	handled.WaitFor(t, stored)
	harness.SameElements(t, slices.Compact(handled.Sorted()), stored)
	for _, id := range confirmed.Entries() {
		if !slices.Contains(stored, id) {
			t.Errorf("the confirmed order %s is lost", id)
		}
	}
}

func TestLazyInnoDBNeedsAllowLoss(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	_, dsn := stockMariaDB(t, "log-bin=binlog", "innodb-flush-log-at-trx-commit=2") // MariaDB's sync_binlog is 0
	admin := harness.OpenStore(t, "mariadb", dsn, 1).DB()
	start := func(storeAllows, queueAllows bool) (settings []string, err error) {
		store, err := mysql.Open(dsn, mysql.Config{AllowLoss: storeAllows})
		harness.Must(t, err)
		queue := sqlqueue.New(sqlqueue.Config{Driver: mysqlqueue.Driver(), DSN: dsn, AllowLoss: queueAllows})
		defer func() { harness.Must(t, errors.Join(queue.Close(), store.Close())) }()
		bus := harness.NewBus(t, store, queue, harness.WithSubscriptions(harness.Subscribe("t", new(harness.Journal).Handle)))
		if err := bus.Start(t.Context()); err != nil {
			return nil, err
		}
		defer harness.Stop(t, bus)
		return bus.Health(t.Context()).Settings, nil
	}
	for _, lazy := range []string{"innodb_flush_log_at_trx_commit", "sync_binlog"} {
		for _, storeAllows := range []bool{false, true} {
			if _, err := start(storeAllows, !storeAllows); err == nil || !strings.Contains(err.Error(), lazy) || !strings.Contains(err.Error(), "AllowLoss") {
				t.Errorf("with %s, and AllowLoss %t in the store and %t in the queue: %v", lazy, storeAllows, !storeAllows, err)
			}
		}
		unstarted := harness.NewBus(t, harness.OpenStore(t, "mariadb", dsn, 2), memqueue.New(memqueue.Config{}))
		if err := unstarted.Publish(t.Context(), cap.NoTx, "t", 1); err == nil || !strings.Contains(err.Error(), lazy) {
			t.Errorf("with %s, Publish without Start: %v", lazy, err)
		}
		if settings, err := start(true, true); err != nil || !harness.Mentions(settings, lazy) {
			t.Errorf("with %s and AllowLoss: settings %q, error %v", lazy, settings, err)
		}
		harness.Must(t, admin.Exec("SET GLOBAL "+lazy+" = 1").Error)
	}
	if settings, err := start(false, false); err != nil || slices.ContainsFunc(settings, harness.IsCrashWarning) {
		t.Errorf("on a durable server: settings %q, error %v", settings, err)
	}
}

func TestMySQLPrefersTLS(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	m := newMutualTLS(t)
	testenv.GiveToMariaDB(t, filepath.Dir(m.file))
	_, offering := stockMariaDB(t, "ssl-ca="+m.file, "ssl-cert="+m.file, "ssl-key="+m.file)
	_, plain := stockMariaDB(t)
	for dsn, want := range map[string]bool{offering: true, offering + "?tls=false": false, plain: false} {
		cipher := harness.Strings(t, harness.OpenStore(t, "mariadb", dsn, 1).DB(),
			"SELECT variable_value FROM information_schema.session_status WHERE variable_name = 'Ssl_cipher'")[0]
		if (cipher != "") != want {
			t.Errorf("%s has the cipher %q", dsn, cipher)
		}
	}
	_, err := mysql.Open(plain, mysql.Config{GORM: harness.QuietGORM(), BeforeConnect: func(_ context.Context, c *mysqldriver.Config) error {
		c.TLS = &tls.Config{ServerName: "shop"}
		return nil
	}})
	if !errors.Is(err, mysqldriver.ErrNoTLS) {
		t.Errorf("a hook that requires TLS, on a server without it: %v", err)
	}
}

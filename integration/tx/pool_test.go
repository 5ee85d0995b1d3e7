package tx

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	gormsqlite "github.com/libtnb/sqlite"
	"gorm.io/gorm"
	"gorm.io/gorm/logger"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/mysql"
	"github.com/capbus/gocap/storage/postgres"
	"github.com/capbus/gocap/storage/sqlite"
	"github.com/capbus/gocap/transport/memqueue"
)

// ordinary returns a store on an application's own pool of conns connections.
func ordinary(tb testing.TB, conns int, prepare bool) *gormstore.Store {
	tb.Helper()
	dsn := "file:" + harness.SQLitePath(tb) + "?_txlock=immediate&_busy_timeout=3600000&_journal_mode=WAL&_synchronous=NORMAL"
	db, err := gorm.Open(gormsqlite.Open(dsn), &gorm.Config{Logger: logger.Discard, PrepareStmt: prepare})
	harness.Must(tb, err)
	pool, err := db.DB()
	harness.Must(tb, err)
	pool.SetMaxOpenConns(conns)
	store := gormstore.New(db, gormstore.Config{AllowLoss: true})
	tb.Cleanup(func() { harness.Must(tb, errors.Join(store.Close(), pool.Close())) })
	return store
}

// TestPublishTakesNoSecondConnection: publishing takes no second connection, also
// where statements are prepared, in nested transactions, and while everything
// else of the bus wants connections too.
func TestPublishTakesNoSecondConnection(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	preparing := func(c *sqlite.Config) { c.GORM.PrepareStmt = true }
	patient := func(c *sqlite.Config) { c.BusyTimeout = time.Hour } // a wait for a second connection does not end
	for name, open := range map[string]func(testing.TB) *gormstore.Store{
		"store": func(tb testing.TB) *gormstore.Store {
			tb.Helper()
			return harness.OpenSQLite(tb, harness.SQLitePath(tb), patient)
		},
		"store, prepared": func(tb testing.TB) *gormstore.Store {
			tb.Helper()
			return harness.OpenSQLite(tb, harness.SQLitePath(tb), preparing, patient)
		},
		"two, prepared": func(tb testing.TB) *gormstore.Store { tb.Helper(); return ordinary(tb, 2, true) },
		"two":           func(tb testing.TB) *gormstore.Store { tb.Helper(); return ordinary(tb, 2, false) },
		"one":           func(tb testing.TB) *gormstore.Store { tb.Helper(); return ordinary(tb, 1, false) },
		"one, prepared": func(tb testing.TB) *gormstore.Store { tb.Helper(); return ordinary(tb, 1, true) },
		"postgres, two, prepared": func(tb testing.TB) *gormstore.Store {
			tb.Helper()
			store, err := postgres.Open(harness.NewPostgres(tb), postgres.Config{MaxConns: 2, GORM: prepared()})
			harness.Must(tb, err)
			tb.Cleanup(func() { harness.Must(tb, store.Close()) })
			return store
		},
		"mariadb, two, prepared": func(tb testing.TB) *gormstore.Store {
			tb.Helper()
			return pooledMariaDB(tb, harness.NewMariaDB(tb).FormatDSN())
		},
		"in memory": func(tb testing.TB) *gormstore.Store { tb.Helper(); return harness.OpenSQLite(tb, ":memory:", patient) },
		"in memory, preparing": func(tb testing.TB) *gormstore.Store {
			tb.Helper()
			return harness.OpenSQLite(tb, ":memory:", preparing, patient)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			publishInSmallPool(t, open(t))
		})
	}
}

func prepared() *gorm.Config { return &gorm.Config{Logger: logger.Discard, PrepareStmt: true} }

// pooledMariaDB is a store on two connections, whose application prepares its
// statements.
func pooledMariaDB(tb testing.TB, dsn string) *gormstore.Store {
	tb.Helper()
	store, err := mysql.Open(dsn, mysql.Config{MaxConns: 2, GORM: prepared()})
	harness.Must(tb, err)
	tb.Cleanup(func() { harness.Must(tb, store.Close()) })
	return store
}

// TestNestedTransactionsLeakNoPreparedStatements: nested transactions of an application that prepares
// its statements leave no prepared statement behind each.
func TestNestedTransactionsLeakNoPreparedStatements(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	server := testenv.StartMariaDB(t)
	admin := pooledMariaDB(t, server.DSN)
	harness.Must(t, admin.DB().Exec("CREATE DATABASE shop").Error)
	store := pooledMariaDB(t, server.DSN+"shop")
	bus := harness.NewBus(t, store, nil)
	harness.Must(t, bus.Migrate(t.Context()))
	count := func() int {
		var of struct{ Value int }
		harness.Must(t, admin.DB().Raw("SHOW GLOBAL STATUS LIKE 'Prepared_stmt_count'").Scan(&of).Error)
		return of.Value
	}
	var first int
	for i := range 300 {
		harness.Must(t, publishNested(t.Context(), bus, store.DB(), fmt.Sprint(i)))
		if i == 20 {
			first = count()
		}
	}
	if n := count(); n > first+50 || n > 100 { // another connection has some of its own
		t.Errorf("%d statements are prepared after 20 transactions, %d after 300", first, n)
	}
	if n := harness.Int(t, store.DB(), "SELECT count(*) FROM cap_published"); n != 600 {
		t.Errorf("%d messages are there, want 600", n)
	}
}

func publishInSmallPool(t *testing.T, store *gormstore.Store) {
	t.Helper()
	var j harness.Journal
	bus := harness.NewBus(t, store, memqueue.New(memqueue.Config{}), harness.WithSubscriptions(harness.Subscribe("t", j.Handle)), func(o *cap.Options) {
		o.PollInterval, o.CollectorCleaningInterval = 10*time.Millisecond, 10*time.Millisecond
	})
	harness.Start(t, bus)
	const workers, each = 4, 15
	var want []string
	var all sync.WaitGroup
	var finished atomic.Int64
	for w := range workers {
		for i := range each {
			want = append(want, fmt.Sprintf("%d-%d", w, i), fmt.Sprintf("%d-%d inner", w, i))
		}
		all.Go(func() {
			for i := range each {
				if err := publishNested(t.Context(), bus, store.DB(), fmt.Sprintf("%d-%d", w, i)); err != nil {
					t.Error(err)
				}
				finished.Add(1)
			}
		})
	}
	testwait.WhileProgressing(t, "all transactions have ended", func() int { return int(finished.Load()) }, func() bool { return finished.Load() == workers*each })
	all.Wait()
	harness.WaitIdle(t, store.DB())
	j.Exactly(t, want)
}

// publishNested publishes in a transaction, in an inner one, and in an inner one
// that is rolled back.
func publishNested(ctx context.Context, bus *cap.Bus, db *gorm.DB, id string) error {
	return db.WithContext(ctx).Transaction(func(tx *gorm.DB) error {
		if err := bus.Publish(ctx, tx, "t", id); err != nil {
			return err
		}
		err := tx.Transaction(func(tx *gorm.DB) error { return bus.Publish(ctx, tx, "t", id+" inner") })
		undone := tx.Transaction(func(tx *gorm.DB) error {
			return errors.Join(bus.Publish(ctx, tx, "t", id+" undone"), harness.ErrRollback)
		})
		if !errors.Is(undone, harness.ErrRollback) {
			err = errors.Join(err, undone)
		}
		return err
	})
}

// TestPostgresWithOneConnection: a whole bus starts, publishes, handles and stops
// on a pool of one, directly and behind PgBouncer.
func TestPostgresWithOneConnection(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	for _, pooled := range []bool{false, true} {
		t.Run(fmt.Sprint("pooled ", pooled), func(t *testing.T) {
			t.Parallel()
			dsn := harness.NewPostgres(t)
			if pooled {
				u, err := url.Parse(dsn)
				harness.Must(t, err)
				u.Host, u.User = testenv.StartPgBouncer(t, dsn).Addr, url.User("postgres")
				u.RawQuery = "sslmode=disable&connect_timeout=60&default_query_exec_mode=exec"
				dsn = u.String()
			}
			store := harness.WithOrderTables(t, harness.OpenStore(t, "postgres", dsn, 1))
			var j harness.Journal
			bus := harness.StartBus(t, store, memqueue.New(memqueue.Config{}),
				harness.WithSubscriptions(harness.RecordEffects(), harness.Subscribe("order.placed", func(ctx context.Context, o harness.Order) error { return j.Handle(ctx, o.ID) })),
				func(o *cap.Options) { o.CollectorCleaningInterval = 10 * time.Millisecond })
			const workers, each = 4, 25
			harness.Concurrently(workers, workers, func(w int) {
				for i := range each {
					if err := harness.PlaceOrder(t.Context(), bus, store, fmt.Sprint(w, "-", i)); err != nil {
						t.Error(err)
					}
				}
			})
			harness.WaitIdle(t, store.DB())
			harness.VerifyEffects(t, store.DB())
			if j.Len() != workers*each {
				t.Errorf("%d messages were handled", j.Len())
			}
		})
	}
}

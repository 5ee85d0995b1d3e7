package recovery

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	mysqldriver "github.com/go-sql-driver/mysql"
	gormmysql "gorm.io/driver/mysql"
	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

// TestLoopsBackOffWhileTheDatabaseIsUnavailable: while the tables cannot be reached the loops are paced,
// and everything goes on when they are back.
func TestLoopsBackOffWhileTheDatabaseIsUnavailable(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	harness.EachStore(t, func(t *testing.T, store *gormstore.Store) {
		t.Helper()
		var j harness.Journal
		var log harness.LogBuffer
		bus := harness.StartBus(t, store, memqueue.New(memqueue.Config{}), harness.WithSubscriptions(harness.Subscribe("t", j.Handle)), harness.WithShortLease, harness.WithLog(&log, slog.LevelDebug), func(o *cap.Options) {
			o.PollInterval, o.CollectorCleaningInterval = 20*time.Millisecond, 20*time.Millisecond
		})
		harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "t", "before"))
		j.Wait(t, 1)
		harness.WaitIdle(t, store.DB())
		tables := []string{"published", "received", "instances"}
		for _, name := range tables {
			harness.Must(t, store.DB().Exec("ALTER TABLE cap_"+name+" RENAME TO away_"+name).Error)
		}
		before := strings.Count(log.String(), "\n")
		since := time.Now()
		time.Sleep(2 * harness.ShortLease) // longer than a lease
		if err := bus.Publish(t.Context(), cap.NoTx, "t", "lost"); err == nil {
			t.Error("Publish without a table: no error")
		}
		testwait.Eventually(t, "the outage is logged", func() bool { return strings.Count(log.String(), "\n") > before })
		wantPacedLog(t, &log, before, since, 5)
		for _, name := range tables {
			harness.Must(t, store.DB().Exec("ALTER TABLE away_"+name+" RENAME TO cap_"+name).Error)
		}
		harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "t", "after"))
		j.Wait(t, 2)
		harness.WaitIdle(t, store.DB())
		j.Exactly(t, []string{"before", "after"})
	})
}

// wantPacedLog checks the rate of the log lines that follow the first skip.
func wantPacedLog(t *testing.T, log *harness.LogBuffer, skip int, since time.Time, perSecond int) {
	t.Helper()
	text := log.String()
	n, period := strings.Count(text, "\n")-skip, time.Since(since)
	if limit := int(float64(perSecond) * period.Seconds()); n > limit {
		t.Errorf("%d log lines in %s, want at most %d:\n%s", n, period, limit, text)
	}
}

func TestMariaDBRestartsUnderLoad(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	server, store := privateMariaDB(t)
	restarted(t, server, store, server.Kill, server.Stop, server.Kill)
}

func privateMariaDB(t *testing.T) (*testenv.Server, *gormstore.Store) {
	t.Helper()
	server := testenv.StartMariaDB(t, "log-bin=binlog", "sync-binlog=1")
	admin, err := harness.Open("mariadb", server.DSN, 1)
	harness.Must(t, err)
	harness.Must(t, errors.Join(admin.DB().Exec("CREATE DATABASE shop").Error, admin.Close()))
	return server, harness.OpenStore(t, "mariadb", server.DSN+"shop", 0)
}

func TestPostgresRestartsUnderLoad(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	server, store := privatePostgres(t)
	restarted(t, server, store, server.Kill, server.Stop, server.Kill)
}

func privatePostgres(t *testing.T) (*testenv.Server, *gormstore.Store) {
	t.Helper()
	server := testenv.StartPostgres(t)
	return server, harness.OpenStore(t, "postgres", server.DSN, 0)
}

// restarted ends the server under load in each of the ways, and starts it again. The bus
// resumes, and each committed order has one effect. It returns the longest time from a
// start of the server until a new order is handled.
func restarted(t *testing.T, server *testenv.Server, store *gormstore.Store, ends ...func() error) (slowest time.Duration) {
	t.Helper()
	harness.WithOrderTables(t, store)
	var notified harness.Journal
	notify := subscribe.To("order.placed", func(ctx context.Context, o harness.Order) error { return notified.Handle(ctx, o.ID) }, subscribe.Group("notified"))
	bus := harness.StartBus(t, store, memqueue.New(memqueue.Config{}), harness.WithSubscriptions(harness.RecordEffects(), notify))
	var placed atomic.Int64
	stop := load(t, bus, store, &placed)
	defer stop()
	for _, end := range ends {
		before := placed.Load()
		testwait.Eventually(t, "orders are placed", func() bool { return placed.Load() > before+20 })
		harness.Must(t, end())
		harness.Must(t, server.Start(t.Context()))
		since, id := time.Now(), ""
		testwait.Eventually(t, "an order can be placed", func() bool {
			id = cap.NewID()
			return harness.PlaceOrder(t.Context(), bus, store, id) == nil
		})
		testwait.Eventually(t, "it is handled", func() bool { return notified.Count(id) > 0 })
		slowest = max(slowest, time.Since(since))
	}
	stop()
	harness.WaitIdle(t, store.DB())
	harness.VerifyEffects(t, store.DB())
	if n := harness.Int(t, store.DB(), `SELECT count(*) FROM orders`); int64(n) < placed.Load() {
		t.Errorf("%d orders are there, %d were committed", n, placed.Load())
	}
	if n := harness.Int(t, store.DB(), `SELECT count(*) FROM cap_received WHERE retries > 1`); n > 0 {
		t.Logf("%d rows were tried more than once", n)
	}
	return slowest
}

// load places orders until it is stopped, and counts those that are committed.
func load(t *testing.T, bus *cap.Bus, store *gormstore.Store, placed *atomic.Int64) (stop func()) {
	t.Helper()
	over := make(chan struct{})
	var all sync.WaitGroup
	for w := range 4 {
		all.Go(func() {
			tick := time.NewTicker(20 * time.Millisecond)
			defer tick.Stop()
			for i := 0; ; i++ {
				select {
				case <-over:
					return
				case <-tick.C:
				}
				// One whose COMMIT failed is there or not; then so is its effect.
				if harness.PlaceOrder(t.Context(), bus, store, fmt.Sprint(w, "-", i)) == nil {
					placed.Add(1)
				}
			}
		})
	}
	return sync.OnceFunc(func() {
		close(over)
		all.Wait()
	})
}

// TestRecoveryFromSilentlyDroppedConnections: a firewall that has forgotten the connections
// there are lets nothing of them pass, and closes none; new ones work. It happens
// as a handler's transaction begins or ends, which has any time. What comes after is
// handled soon; and so is that message, once the server knows that its session is
// gone. There is one effect each.
func TestRecoveryFromSilentlyDroppedConnections(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	begin := map[string]string{"postgres": "BEGIN", "mariadb": "START TRANSACTION"}
	for name, kind := range map[string]string{"postgres": "postgres", "mariadb": "mariadb", "mariadb, pool of the application": "mariadb"} {
		for _, word := range []string{begin[kind], "COMMIT", "ROLLBACK"} {
			t.Run(name+" "+word, func(t *testing.T) {
				t.Parallel()
				dsn := harness.NewDSN(t, kind)
				h, way := throughHole(t, dsn)
				var store *gormstore.Store
				var err error
				if kind == name {
					store, err = harness.Open(kind, way, 4)
				} else {
					store, err = ofApplication(t, way)
				}
				harness.Must(t, err)
				t.Cleanup(func() { harness.Must(t, store.Close()) })
				direct := harness.OpenStore(t, kind, dsn, 4)
				forgotten(t, h, word, store, direct)
			})
		}
	}
}

func forgotten(t *testing.T, h *testenv.Hole, word string, store, direct *gormstore.Store) {
	t.Helper()
	harness.Must(t, direct.DB().Exec("CREATE TABLE effects (id varchar(80))").Error)
	var fell <-chan struct{}
	armed := make(chan struct{})
	handle := subscribe.To("paid", func(ctx context.Context, id string) error {
		arms := id == "first" && fell == nil
		arm := func() {
			fell = h.ForgetAt(word)
			close(armed)
		}
		atBegin := word != "COMMIT" && word != "ROLLBACK"
		if arms && atBegin {
			arm()
		}
		tx, err := storage.TxFromContext(ctx)
		if err != nil {
			return err
		}
		err = tx.Value().(*gorm.DB).Exec("INSERT INTO effects VALUES (?)", id).Error
		if err != nil || !arms || atBegin {
			return err
		}
		arm()
		if word == "ROLLBACK" {
			return harness.ErrRollback
		}
		return nil
	}, subscribe.Group("g"))
	q := memqueue.New(memqueue.Config{})
	bus := harness.StartBus(t, store, q, harness.WithShortLease, func(o *cap.Options) {
		o.Subscriptions, o.Concurrency = []subscribe.Subscription{handle}, 1 // the others wait for the end of the first
	})
	sender := harness.NewBus(t, direct, q)
	harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "paid", "first"))
	<-armed
	<-fell
	others := []string{"a", "b", "c", "d", "e"}
	for _, id := range others {
		harness.Must(t, sender.Publish(t.Context(), cap.NoTx, "paid", id))
	}
	testwait.Eventually(t, "the others have their effects", func() bool {
		return harness.Int(t, direct.DB(), "SELECT count(*) FROM effects WHERE id <> 'first'") >= len(others)
	})
	h.Drop()
	harness.WaitIdle(t, direct.DB())
	for _, id := range append(others, "first") {
		var n int
		harness.Must(t, direct.DB().Raw("SELECT count(*) FROM effects WHERE id = ?", id).Scan(&n).Error)
		if n != 1 {
			t.Errorf("%d effects of %s", n, id)
		}
	}
}

// TestLeaseOutlivesItsConnections: when the network has forgotten all of them, new
// ones are made before the lease is over.
func TestLeaseOutlivesItsConnections(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	for _, kind := range []string{"postgres", "mariadb"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			dsn := harness.NewDSN(t, kind)
			h, way := throughHole(t, dsn)
			store := harness.OpenStore(t, kind, way, 4)
			direct := harness.OpenStore(t, kind, dsn, 4)
			var j harness.Journal
			q := memqueue.New(memqueue.Config{})
			harness.StartBus(t, store, q, harness.WithSubscriptions(harness.Subscribe("paid", j.Handle)), func(o *cap.Options) { o.FallbackWindow = 0 }) // the default
			sender := harness.NewBus(t, direct, q)
			harness.Must(t, sender.Publish(t.Context(), cap.NoTx, "paid", "before"))
			j.Wait(t, 1)
			members := func() (all []string) {
				t.Helper()
				harness.Must(t, direct.DB().Raw("SELECT number FROM cap_instances ORDER BY number").Scan(&all).Error)
				return all
			}
			joined := members()
			h.Forget()
			harness.Must(t, direct.DB().Exec("CREATE TABLE forgotten AS SELECT max(beat_at) AS at FROM cap_instances").Error)
			harness.Must(t, sender.Publish(t.Context(), cap.NoTx, "paid", "after"))
			j.Wait(t, 2)
			testwait.Eventually(t, "both members have renewed their leases", func() bool {
				return harness.Int(t, direct.DB(), "SELECT count(*) FROM cap_instances WHERE beat_at > (SELECT at FROM forgotten)") >= 2
			})
			if now := members(); !slices.Equal(now, joined) {
				t.Errorf("joined as %v, and again as %v", joined, now)
			}
			h.Drop() // a forgotten session may have locked the row that it was settling
		})
	}
}

// ofApplication is a store on a pool that the application has opened.
func ofApplication(t *testing.T, dsn string) (*gormstore.Store, error) {
	t.Helper()
	pool, err := sql.Open("mysql", dsn)
	harness.Must(t, err)
	t.Cleanup(func() { harness.Must(t, pool.Close()) })
	db, err := gorm.Open(gormmysql.New(gormmysql.Config{Conn: pool}), harness.QuietGORM())
	harness.Must(t, err)
	return gormstore.New(db, gormstore.Config{}), nil
}

// throughHole returns a DSN that goes through a testenv.Hole, with the default connect
// timeout.
func throughHole(t *testing.T, dsn string) (h *testenv.Hole, way string) {
	t.Helper()
	if c, err := mysqldriver.ParseDSN(dsn); err == nil {
		h = testenv.NewHole(t, c.Addr)
		c.Addr, c.Timeout = h.Addr, 0
		return h, c.FormatDSN()
	}
	u, err := url.Parse(dsn)
	harness.Must(t, err)
	h = testenv.NewHole(t, u.Host)
	u.Host = h.Addr
	q := u.Query()
	q.Del("connect_timeout")
	u.RawQuery = q.Encode()
	return h, u.String()
}

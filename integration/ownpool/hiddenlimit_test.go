package ownpool

import (
	"context"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/subscribe"
)

const (
	pgxConns        = 8
	invoiceMessages = 32
)

// storeOverPgx returns a store whose *sql.DB takes its connections from a pgx pool. A limit of 0 means none.
func storeOverPgx(t *testing.T, conns int32, limit int) *gormstore.Store {
	t.Helper()
	cfg, err := pgxpool.ParseConfig(harness.NewPostgres(t))
	harness.Must(t, err)
	cfg.MaxConns = conns
	pool, err := pgxpool.NewWithConfig(t.Context(), cfg)
	harness.Must(t, err)
	t.Cleanup(pool.Close)
	db := stdlib.OpenDBFromPool(pool)
	db.SetMaxOpenConns(limit)
	return storeOn(t, openGORM(t, dialector("postgres", "", db)))
}

// startInvoicing publishes messages for 16 workers. Each handler writes in its transaction, calls between, and
// writes with NoTx.
func startInvoicing(t *testing.T, store *gormstore.Store, log *harness.LogBuffer, between func()) {
	t.Helper()
	db := store.ContextDB()
	handler := func(ctx context.Context, id int64) error {
		if err := db.WithContext(ctx).Create(&invoice{ID: id}).Error; err != nil {
			return err
		}
		between()
		outside := cap.ContextWithTx(ctx, cap.NoTx)
		return db.WithContext(outside).Exec("INSERT INTO invoices (id) VALUES (?) ON CONFLICT DO NOTHING", -id).Error
	}
	bus := harness.StartBus(t, store, newQueue(), harness.WithLog(log, slog.LevelWarn),
		harness.WithSubscriptions(harness.Subscribe("t", handler, subscribe.Concurrency(16))))
	harness.Must(t, bus.InTx(t.Context(), func(ctx context.Context, tx cap.Tx) error {
		for id := range int64(invoiceMessages) {
			if err := bus.Publish(ctx, tx, "t", id+1); err != nil {
				return err
			}
		}
		return nil
	}))
}

func TestPoolThatHidesItsLimitIsNamed(t *testing.T) {
	t.Parallel()
	testenv.Full(t) // a poll must time out
	var log harness.LogBuffer
	store := storeOverPgx(t, pgxConns, 0)
	bus := harness.StartBus(t, store, newQueue(), harness.WithLog(&log, slog.LevelWarn))
	pool, err := store.DB().DB()
	harness.Must(t, err)
	for range pgxConns - 1 { // heartbeats have the last one
		conn, err := pool.Conn(t.Context())
		harness.Must(t, err)
		t.Cleanup(func() { harness.Must(t, conn.Close()) })
	}
	testwait.Eventually(t, "the log names the remedy", func() bool { return strings.Contains(log.String(), "SetMaxOpenConns") })
	testwait.Eventually(t, "Health names the remedy", func() bool {
		return strings.Contains(strings.Join(bus.Health(t.Context()).Reasons, "\n"), "SetMaxOpenConns")
	})
}

func TestPoolOverPgxWorksWithItsLimit(t *testing.T) {
	t.Parallel()
	var log harness.LogBuffer
	store := storeOverPgx(t, pgxConns, pgxConns)
	startInvoicing(t, store, &log, func() {})
	harness.WaitIdle(t, store.DB())
	wantRows(t, store.DB(), "invoices", 2*invoiceMessages)
	if strings.Contains(log.String(), "SetMaxOpenConns") {
		t.Errorf("the log is\n%s", log.String())
	}
}

func TestHandlersLeaveAConnectionOfAPoolThatHidesItsLimit(t *testing.T) {
	t.Parallel()
	const defaultOfPgx = 4
	var log harness.LogBuffer
	var calls atomic.Int64
	store := storeOverPgx(t, defaultOfPgx, 0)
	startInvoicing(t, store, &log, func() {
		calls.Add(1)
		time.Sleep(30 * time.Millisecond) // the other workers can begin their transactions meanwhile
	})
	harness.WaitIdle(t, store.DB())
	wantRows(t, store.DB(), "invoices", 2*invoiceMessages)
	if n := calls.Load(); n != invoiceMessages {
		t.Errorf("%d calls for %d messages; the log is\n%s", n, invoiceMessages, log.String())
	}
}

// The handlers stay in their transactions until the requests have ended. So a request that waited for a handler would
// never end, however fast the machine is.
func TestRequestsWaitForNoHandlerOnAPoolThatHidesItsLimit(t *testing.T) {
	t.Parallel()
	const defaultOfPgx = 4
	var log harness.LogBuffer
	var calls atomic.Int64
	served, release := context.WithCancel(t.Context())
	defer release()
	store := storeOverPgx(t, defaultOfPgx, 0)
	startInvoicing(t, store, &log, func() {
		calls.Add(1)
		<-served.Done()
	})
	testwait.Eventually(t, "a handler is in its transaction", func() bool { return calls.Load() > 0 })
	var longest time.Duration
	for range 100 {
		ctx, cancel := context.WithTimeout(t.Context(), testwait.Timeout)
		begun := time.Now()
		err := store.DB().WithContext(ctx).Exec("SELECT pg_sleep(0.01)").Error
		longest = max(longest, time.Since(begun))
		cancel()
		harness.Must(t, err)
	}
	t.Logf("the longest request took %v beside %d handlers", longest, calls.Load())
	release()
	harness.WaitIdle(t, store.DB())
	wantRows(t, store.DB(), "invoices", 2*invoiceMessages)
}

// Package peak tests a service whose requests and bus share one connection pool.
package peak

import (
	"context"
	"database/sql"
	"errors"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	gormmysql "gorm.io/driver/mysql"
	"gorm.io/gorm"
	"gorm.io/gorm/logger"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/pgxstore"
	"github.com/capbus/gocap/storage/postgres"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

func TestMain(m *testing.M) { harness.Main(m, nil) }

// conns is the size of every pool. The tests share their servers, so it is below the default.
const conns = 10

type effect struct {
	N      int64 `gorm:"primaryKey;autoIncrement:false"`
	Tenant string
}

// service is a store with the table effects, and its bus.
type service struct {
	*testing.T

	store *gormstore.Store
	db    *gorm.DB
	bus   *cap.Bus

	next, published, handled atomic.Int64

	fixedRate bool         // see keepsUp
	extraHold atomic.Int64 // nanoseconds that each request adds to its hold
}

// each runs a test on several kinds of pools, one after another.
func each(t *testing.T, test func(*service), kinds ...string) {
	t.Helper()
	for _, kind := range kinds {
		t.Run(kind, func(t *testing.T) { test(newService(t, open(t, kind, nil))) })
	}
}

func open(t *testing.T, kind string, configure func(*pgxpool.Config)) *gormstore.Store {
	t.Helper()
	var store *gormstore.Store
	switch kind {
	case "pgx":
		cfg, err := pgxpool.ParseConfig(harness.NewPostgres(t))
		harness.Must(t, err)
		cfg.MaxConns = conns
		if configure != nil {
			configure(cfg)
		}
		pool, err := pgxpool.NewWithConfig(t.Context(), cfg)
		harness.Must(t, err)
		t.Cleanup(pool.Close)
		store = pgxstore.New(pool, pgxstore.Config{})
	case "own":
		pool, err := sql.Open("pgx", harness.NewPostgres(t))
		harness.Must(t, err)
		t.Cleanup(func() { harness.Must(t, pool.Close()) })
		pool.SetMaxOpenConns(conns)
		store, err = postgres.OpenDB(pool, gormstore.Config{})
		harness.Must(t, err)
	case "own mariadb":
		pool, err := sql.Open("mysql", harness.NewDSN(t, "mariadb"))
		harness.Must(t, err)
		return ownStore(t, pool, gormmysql.New(gormmysql.Config{Conn: pool}))
	default:
		return harness.OpenStore(t, kind, harness.NewDSN(t, kind), conns)
	}
	t.Cleanup(func() { harness.Must(t, store.Close()) })
	return store
}

func newService(t *testing.T, store *gormstore.Store) *service {
	t.Helper()
	store.DB().Logger = logger.Discard
	s := &service{T: t, store: store, db: store.ContextDB()}
	harness.Must(t, s.db.AutoMigrate(&effect{}))
	return s
}

// start starts a bus with default intervals, whose handler gets the numbers of the topic "order".
func (s *service) start(handle func(context.Context, int64) error, workers int, change ...func(*cap.Options)) {
	opts := cap.Options{
		Storage: s.store, Transport: memqueue.New(memqueue.Config{}), Registry: &subscribe.Registry{}, TenantHeader: "tenant",
		Logger: harness.Options(nil, nil).Logger,
		Subscriptions: []subscribe.Subscription{
			harness.Subscribe("order", handle, subscribe.OrderedWith("orders"), subscribe.Timeout(testwait.Timeout), subscribe.Concurrency(workers)),
		},
	}
	for _, f := range change {
		f(&opts)
	}
	bus, err := cap.New(opts)
	harness.Must(s.T, err)
	s.bus = harness.Start(s.T, bus)
}

func (s *service) record(ctx context.Context, n int64) error {
	return errors.Join(s.db.WithContext(ctx).Create(&effect{N: n}).Error, cap.AfterCommit(ctx, func(context.Context) { s.handled.Add(1) }))
}

func (s *service) publish(ctx context.Context, tx cap.Tx) error {
	n := s.next.Add(1)
	return s.bus.Publish(cap.ContextWithTenant(ctx, tenantOf(n)), tx, "order", n, cap.WithKey(strconv.FormatInt(n, 10)))
}

func tenantOf(n int64) string { return "t" + strconv.FormatInt(n%7, 10) }

// request runs f in a transaction.
type request func(s *service, ctx context.Context, f func(context.Context, cap.Tx) error) error

func inGorm(s *service, ctx context.Context, f func(context.Context, cap.Tx) error) error { //nolint:revive // it is like a method
	return s.db.WithContext(ctx).Transaction(func(tx *gorm.DB) error { return f(ctx, tx) })
}

func inJoinTx(s *service, ctx context.Context, f func(context.Context, cap.Tx) error) error { //nolint:revive // as above
	return s.bus.JoinTx(ctx, f)
}

// crowd starts clients whose requests hold a connection and publish. stop lets the running ones finish.
func (s *service) crowd(clients int, hold time.Duration, kinds ...request) (stop func()) {
	var stopped atomic.Bool
	var all sync.WaitGroup
	for i := range clients {
		all.Go(func() {
			for !stopped.Load() {
				err := kinds[i%len(kinds)](s, s.Context(), func(ctx context.Context, tx cap.Tx) error {
					if stopped.Load() {
						return context.Canceled
					}
					time.Sleep(hold + time.Duration(s.extraHold.Load()))
					return s.publish(ctx, tx)
				})
				if err == nil {
					s.published.Add(1)
				} else if !stopped.Load() {
					s.Errorf("a request has failed: %v", err)
					return
				}
			}
		})
	}
	stop = func() {
		stopped.Store(true)
		all.Wait()
	}
	s.Cleanup(stop)
	return stop
}

// occupy takes n connections until release is called.
func (s *service) occupy(n int) (release func()) {
	plain, err := s.store.DB().DB()
	harness.Must(s.T, err)
	var taken []*sql.Conn
	for range n {
		conn, err := plain.Conn(s.Context())
		harness.Must(s.T, err)
		taken = append(taken, conn)
	}
	release = sync.OnceFunc(func() {
		for _, conn := range taken {
			harness.Must(s.T, conn.Close())
		}
	})
	s.Cleanup(release)
	return release
}

// expectEffects waits until each published message has its effect, and fails for any other effect.
func (s *service) expectEffects() {
	harness.WaitIdle(s.T, s.store.DB())
	if got := harness.Int(s.T, s.store.DB(), "SELECT count(*) FROM effects"); int64(got) != s.published.Load() {
		s.Errorf("%d effects of %d messages", got, s.published.Load())
	}
}

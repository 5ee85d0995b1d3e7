package peak

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	gormpostgres "gorm.io/driver/postgres"
	"gorm.io/gorm"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/pgxstore"
)

// pools has a function for each kind of pool. It creates one, and returns the function that opens a store on it.
func pools() map[string]func(*testing.T) func(prefix string) *gormstore.Store {
	return map[string]func(*testing.T) func(string) *gormstore.Store{
		"own": func(t *testing.T) func(string) *gormstore.Store {
			t.Helper()
			pool, err := sql.Open("pgx", harness.NewPostgres(t))
			harness.Must(t, err)
			t.Cleanup(func() { harness.Must(t, pool.Close()) })
			pool.SetMaxOpenConns(conns)
			db, err := gorm.Open(gormpostgres.New(gormpostgres.Config{Conn: pool}), harness.QuietGORM())
			harness.Must(t, err)
			return func(prefix string) *gormstore.Store { return gormstore.New(db, gormstore.Config{TablePrefix: prefix}) }
		},
		"pgx": func(t *testing.T) func(string) *gormstore.Store {
			t.Helper()
			cfg, err := pgxpool.ParseConfig(harness.NewPostgres(t))
			harness.Must(t, err)
			cfg.MaxConns = conns
			pool, err := pgxpool.NewWithConfig(t.Context(), cfg)
			harness.Must(t, err)
			t.Cleanup(pool.Close)
			return func(prefix string) *gormstore.Store { return pgxstore.New(pool, pgxstore.Config{TablePrefix: prefix}) }
		},
	}
}

// onEachPool runs a test of the full tier on each kind of pool. The stores of newStore are closed after it.
func onEachPool(t *testing.T, test func(t *testing.T, newStore func(prefix string) *gormstore.Store)) {
	t.Helper()
	testenv.Full(t)
	for name, newPool := range pools() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			onPool := newPool(t)
			test(t, func(prefix string) *gormstore.Store {
				store := onPool(prefix)
				t.Cleanup(func() { harness.Must(t, store.Close()) })
				return store
			})
		})
	}
}

// If each store kept its own connections, the idle buses would leave none for requests or handlers. The first
// store of the pool is invalid, and the second is closed before the peak.
func TestBusKeepsUpBesideManyOthersOnItsPool(t *testing.T) {
	t.Parallel()
	onEachPool(t, func(t *testing.T, newStore func(string) *gormstore.Store) {
		t.Helper()
		if newStore("not valid").Validate() == nil {
			t.Fatal("the prefix is accepted")
		}
		closed := newStore("closed")
		s := newService(t, newStore(""))
		for i := range conns {
			idle := &service{T: t, store: newStore(fmt.Sprint("idle", i))}
			idle.start(func(context.Context, int64) error { return nil }, 1)
		}
		harness.Must(t, closed.Close())
		s.start(s.record, 4)
		stop := s.crowd(60, hold, inGorm)
		s.keepsUp("handled", s.handled.Load)
		stop()
		s.expectEffects()
	})
}

// The new store cannot see that its pool reuses connections, because none is idle.
func TestStoreThatIsCreatedAtAPeakKeepsUp(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	onPool := pools()["own"](t)
	migrating := onPool("")
	harness.Must(t, errors.Join(migrating.Migrate(t.Context()), migrating.Close()))
	first := newService(t, onPool("first"))
	t.Cleanup(func() { harness.Must(t, first.store.Close()) })
	first.start(func(context.Context, int64) error { return nil }, 1)
	stopFirst := first.crowd(2*conns, hold, inGorm)
	testwait.Eventually(t, "the peak has begun", func() bool { return first.published.Load() >= 2*conns })

	s := &service{T: t, store: onPool("")}
	t.Cleanup(func() { harness.Must(t, s.store.Close()) })
	s.db = s.store.ContextDB()
	s.start(s.record, 4)
	stop := s.crowd(40, hold, inGorm)
	s.keepsUp("handled", s.handled.Load)
	stop()
	stopFirst()
	s.expectEffects()
}

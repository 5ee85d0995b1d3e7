package peak

import (
	"context"
	"database/sql/driver"
	"errors"
	"testing"
	"time"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/sqltx/pool/txlimit"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/transport/memqueue"
)

// besideNeighbour runs a test on each kind of pool, with a started service and a second store on the same pool.
func besideNeighbour(t *testing.T, test func(s, neighbour *service)) {
	t.Helper()
	onEachPool(t, func(t *testing.T, newStore func(string) *gormstore.Store) {
		t.Helper()
		s := newService(t, newStore(""))
		neighbour := &service{T: t, store: newStore("neighbour_")}
		s.start(s.record, 4)
		neighbour.start(func(context.Context, int64) error { return nil }, 1)
		test(s, neighbour)
		s.expectEffects()
	})
}

// pastClosedConns is inGorm for a pool on which statements time out. pgx closes their connections, and
// database/sql fails a call that gets three of those in a row. It uses the plain pool, because ContextDB hides driver.ErrBadConn.
func pastClosedConns(s *service, ctx context.Context, f func(context.Context, cap.Tx) error) error { //nolint:revive // it is a request
	for {
		err := s.store.DB().WithContext(ctx).Transaction(func(tx *gorm.DB) error { return f(ctx, tx) })
		if ctx.Err() != nil || !errors.Is(err, driver.ErrBadConn) {
			return err
		}
	}
}

func TestBusKeepsUpWhileAnotherWaitsForALock(t *testing.T) {
	t.Parallel()
	besideNeighbour(t, func(s, neighbour *service) {
		lock := s.store.DB().Begin()
		defer lock.Rollback()
		stop := s.crowd(40, hold, pastClosedConns)
		testwait.Eventually(s.T, "the peak has begun", func() bool { return s.handled.Load() >= conns })
		harness.Must(s.T, lock.Exec("LOCK TABLE neighbour_published, neighbour_received").Error)
		testwait.Eventually(s.T, "the other bus is blocked", func() bool {
			var blocked int
			harness.Must(s.T, lock.Raw("SELECT count(*) FROM pg_locks WHERE NOT granted AND relation IN ('neighbour_published'::regclass, 'neighbour_received'::regclass)").Scan(&blocked).Error)
			return blocked >= 3
		})
		before := s.published.Load()
		testwait.Eventually(s.T, "more requests have finished", func() bool { return s.published.Load() >= 2*before })
		s.keepsUp("handled", s.handled.Load)
		harness.Must(s.T, lock.Rollback().Error)
		stop()
		harness.Stop(s.T, neighbour.bus)
	})
}

// Each failed statement costs a kept connection, whose replacement has to wait in the pool's queue.
func TestTimedBusIsReadyWhileTheStatementsOfAnotherFail(t *testing.T) { //nolint:paralleltest // it measures real time
	testenv.Timed(t)
	besideNeighbour(t, func(s, neighbour *service) {
		s.fixedRate = true
		stop := s.crowd(60, hold, inGorm)
		defer stop()
		s.keepsUp("handled", s.handled.Load)
		harness.Must(s.T, s.store.DB().Exec("ALTER TABLE neighbour_published RENAME TO hidden").Error)
		repeat(s.T, 1, func() {
			neighbour.bus.Ready(s.Context())
			time.Sleep(10 * time.Millisecond)
		})
		failed := 0
		for range 10 {
			time.Sleep(time.Second)
			probe, cancel := context.WithTimeout(s.Context(), 500*time.Millisecond)
			if !s.bus.Ready(probe) {
				failed++
			}
			cancel()
		}
		if failed > 2 { // the other store's first error costs a connection
			s.Errorf("%d of 10 readiness probes have failed", failed)
		}
		harness.Must(s.T, s.store.DB().Exec("ALTER TABLE hidden RENAME TO neighbour_published").Error)
	})
}

// Ending the hold gives up the kept connections and the places in the pool's queue, which costs a whole wait.
func TestOnlyTheLastBusOnAPoolEndsTheHold(t *testing.T) {
	t.Parallel()
	besideNeighbour(t, func(s, neighbour *service) {
		slots := txlimit.Of(s.store)
		place, leave := slots.Hold.Queue(s.Context())
		defer leave(false)
		harness.Stop(s.T, neighbour.bus)
		withoutTables := harness.NewBus(s.T, gormstore.New(s.store.DB(), gormstore.Config{TablePrefix: "missing_"}), memqueue.New(memqueue.Config{}),
			func(o *cap.Options) { o.SkipMigrations = true })
		if withoutTables.Start(s.Context()) == nil {
			s.Fatal("a bus without tables has started")
		}
		if errors.Is(place.Err(), context.Canceled) {
			s.Error("the hold has ended while a bus runs")
		}
		harness.Stop(s.T, s.bus)
		if place.Err() == nil {
			s.Error("the hold continues without a bus")
		}
	})
}

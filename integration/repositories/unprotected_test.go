package repositories

import (
	"context"
	"database/sql"
	"errors"
	"sync/atomic"
	"testing"

	gormmysql "gorm.io/driver/mysql"
	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/mysql"
	"github.com/capbus/gocap/transport/memqueue"
)

// These tests concern the transactions on the application's MariaDB pool for which autocommit cannot be turned off.

// publishInOwnTx publishes the insert of an item, in a transaction that gocap has not begun.
func publishInOwnTx(ctx context.Context, bus *cap.Bus, db *gorm.DB, n int) error {
	return db.WithContext(ctx).Transaction(func(tx *gorm.DB) error { return bus.Publish(ctx, tx, "insert", n) })
}

func TestPublishRefusesATransactionWhoseDeadlockCouldGoUnnoticed(t *testing.T) {
	t.Parallel()
	eachHidingSite(t, func(s *site) {
		harness.Must(s.T, publishInOwnTx(s.Context(), s.bus, s.gorm, 7))
		s.expect("ContextDB", "", 7)

		err := publishInOwnTx(s.Context(), s.bus, s.store.DB(), 8)
		if s.kind == "mariadb" {
			harness.Must(s.T, err)
			s.expect("mysql.Open", "", 8)
			return
		}
		s.refused("the plain pool", err, "trigger reserves")
		s.expect("the plain pool", "")

		for _, remedy := range []string{
			"DROP TRIGGER reserves_first",
			"CREATE OR REPLACE TRIGGER reserves AFTER INSERT ON items FOR EACH ROW WHILE 0 DO SET @result = reserve(); END WHILE",
		} {
			harness.Must(s.T, s.gorm.Exec(remedy).Error)
		}
		harness.Must(s.T, s.store.Check(s.Context()))
		harness.Must(s.T, publishInOwnTx(s.Context(), s.bus, s.store.DB(), 9))
		s.expect("after the remedy", "", 9)
	})
}

func TestUnstartedBusRefusesThatTransactionUnlessLossIsAllowed(t *testing.T) {
	t.Parallel()
	s := newSite(t, "own mariadb")
	s.addHidingTriggers()
	harness.Must(t, s.store.Migrate(t.Context()))
	pool, err := s.store.DB().DB()
	harness.Must(t, err)
	publish := func(cfg gormstore.Config) error {
		store, err := mysql.OpenDB(pool, cfg)
		harness.Must(t, err)
		defer func() { harness.Must(t, store.Close()) }()
		bus, err := cap.New(cap.Options{Storage: store})
		harness.Must(t, err)
		harness.Must(t, bus.Migrate(t.Context()))
		return publishInOwnTx(t.Context(), bus, store.DB(), 9)
	}
	s.refused("the default", publish(gormstore.Config{}), "AllowLoss")
	harness.Must(t, publish(gormstore.Config{AllowLoss: true}))
}

func TestStartRefusesAReplacedPoolBesideCodeThatHidesDeadlocks(t *testing.T) {
	t.Parallel()
	s := newSite(t, "own mariadb")
	s.addHidingTriggers()
	pool, err := s.store.DB().DB()
	harness.Must(t, err)
	store := storeOn(t, gormmysql.New(gormmysql.Config{Conn: &wrapperPool{pool}}))
	bus, err := cap.New(cap.Options{Storage: store, Transport: memqueue.New(memqueue.Config{})})
	harness.Must(t, err)
	s.refused("Start", bus.Start(t.Context()), "replaces gorm's pool")
	harness.Must(t, errors.Join(bus.Stop(t.Context()), store.Close()))
}

func TestHandlerIsNotRepeatedAfterADeadlockThatANewTriggerHides(t *testing.T) {
	t.Parallel()
	s := newSite(t, "own mariadb")
	s.start()
	s.addHidingTriggers()
	var calls atomic.Int32
	handler := gormstore.SQLHandle(func(ctx context.Context, tx *sql.Tx, _ int) error {
		if calls.Add(1) <= 2 {
			if err := s.insertLosingDeadlock(ctx, tx); err != nil {
				return err
			}
		}
		return insert(ctx, tx, 3)
	})
	run := func(ctx context.Context) error { return handler(ctx, 0) }

	s.handle("run", run)
	s.expect("the first message", "may be committed", 3)
	s.handle("run", run)
	s.expect("the next message, which is protected", "", 3)
	if calls.Load() != 3 {
		t.Errorf("%d calls, want 1 for the first message and 2 for the next", calls.Load())
	}
}

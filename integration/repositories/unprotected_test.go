package repositories

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"strings"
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
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/mysql"
)

// These tests concern the transactions on the application's MariaDB pool whose statements gocap does not see.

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

// behindWrapper returns a site on the same pool, whose store gets no connection of its own.
func (s *site) behindWrapper() *site {
	pool, err := s.store.DB().DB()
	harness.Must(s.T, err)
	wrapped := &site{T: s.T, kind: s.kind + " behind a wrapper"}
	wrapped.store = storeOn(s.T, gormmysql.New(gormmysql.Config{Conn: &wrapperPool{pool}}))
	s.Cleanup(func() { harness.Must(s.T, wrapped.store.Close()) })
	wrapped.sql = wrapped.store.ContextSQLDB()
	wrapped.gorm = wrapped.store.ContextDB()
	return wrapped
}

func wrappedSites(t *testing.T) []*site {
	t.Helper()
	return []*site{newSite(t, "own mariadb").behindWrapper(), newOpaqueSite(t).behindWrapper()}
}

func (s *site) dropHidingTriggers() {
	harness.Must(s.T, errors.Join(s.gorm.Exec("DROP TRIGGER reserves").Error, s.gorm.Exec("DROP TRIGGER reserves_first").Error))
}

// asLeastPrivileged returns a site on the same database, whose user may only read and change rows.
func (s *site) asLeastPrivileged() *site {
	cfg, err := mysqldriver.ParseDSN(testenv.MySQL(s.T))
	harness.Must(s.T, err)
	cfg.DBName = harness.Strings(s.T, s.gorm, "SELECT DATABASE()")[0]
	cfg.User = cfg.DBName
	cfg.Passwd = "pw"
	harness.Must(s.T, s.gorm.Exec("CREATE USER "+cfg.User+" IDENTIFIED BY 'pw'").Error)
	s.Cleanup(func() { harness.Must(s.T, s.gorm.Exec("DROP USER "+cfg.User).Error) })
	harness.Must(s.T, s.gorm.Exec("GRANT SELECT, INSERT, UPDATE, DELETE ON "+cfg.DBName+".* TO "+cfg.User).Error)
	pool, err := sql.Open("mysql", cfg.FormatDSN())
	harness.Must(s.T, err)
	limited := &site{T: s.T, kind: s.kind}
	limited.store, err = mysql.OpenDB(pool, gormstore.Config{})
	harness.Must(s.T, err)
	s.Cleanup(func() { harness.Must(s.T, errors.Join(limited.store.Close(), pool.Close())) })
	return limited
}

func TestCodeThatTheUserMayNotReadHidesNoDeadlock(t *testing.T) {
	t.Parallel()
	admin := newSite(t, "own mariadb")
	admin.start() // it creates the tables
	harness.Stop(t, admin.bus)
	admin.addHidingTriggers()
	s := admin.asLeastPrivileged().behindWrapper()
	s.start()
	var calls atomic.Int32
	handler := gormstore.SQLHandle(func(ctx context.Context, tx *sql.Tx, _ int) error {
		if calls.Add(1) == 1 {
			_ = s.insertLosingDeadlock(ctx, tx)
		}
		return insert(ctx, tx, 3)
	})
	s.handle("run", func(ctx context.Context) error { return handler(ctx, 0) })
	s.expect("the handler", "", 3)
	if calls.Load() != 2 {
		t.Errorf("%d calls, want 2", calls.Load())
	}
}

func TestFailingHandlerIsRepeatedBesideANewTriggerThatHasHiddenNothing(t *testing.T) {
	t.Parallel()
	for _, s := range wrappedSites(t) {
		s.start()
		s.addHidingTriggers()
		var calls atomic.Int32
		handler := gormstore.SQLHandle(func(ctx context.Context, tx *sql.Tx, _ int) error {
			switch calls.Add(1) {
			case 1:
				return s.losingDeadlock(ctx, tx, func() error {
					_, err := tx.ExecContext(ctx, "UPDATE stock SET n = n + 1 WHERE id = 2")
					return err
				})
			case 2:
				return cmp.Or(insert(ctx, tx, 3), errPlanned)
			}
			return insert(ctx, tx, 3)
		})
		s.handle("run", func(ctx context.Context) error { return handler(ctx, 0) })
		s.expect(s.kind, "", 3)
	}
}

// Nothing checks the database for a bus that is never started.
func TestUnstartedBusNoticesTheRemedy(t *testing.T) {
	t.Parallel()
	s := newSite(t, "own mariadb")
	s.addHidingTriggers()
	bus := harness.NewBus(t, s.store, nil)
	harness.Must(t, bus.Migrate(t.Context()))
	s.refused("before the remedy", publishInOwnTx(t.Context(), bus, s.store.DB(), 9), "trigger reserves")
	s.dropHidingTriggers()
	testwait.Eventually(t, "the transaction is accepted", func() bool { return publishInOwnTx(t.Context(), bus, s.store.DB(), 9) == nil })
}

func TestTransactionsThatGocapSeesAreNotRefused(t *testing.T) {
	t.Parallel()
	eachHidingSite(t, func(s *site) {
		ctx := s.Context()
		publish := func(n int) func(context.Context, cap.Tx) error {
			return func(ctx context.Context, tx cap.Tx) error { return s.bus.Publish(ctx, tx, "insert", n) }
		}
		nested := func(ctx context.Context, _ cap.Tx) error {
			return errors.Join(s.bus.JoinTx(ctx, publish(5)), publishInOwnTx(ctx, s.bus, s.gorm, 6))
		}
		prepared := func(ctx context.Context, tx cap.Tx) error {
			return s.bus.Publish(ctx, tx.(*gorm.DB).Session(&gorm.Session{PrepareStmt: true}), "insert", 7)
		}
		harness.Must(s.T, errors.Join(s.bus.InTx(ctx, publish(1)), s.bus.JoinTx(ctx, publish(3)), s.bus.JoinTx(ctx, nested), s.bus.InTx(ctx, prepared)))

		tx, err := s.sql.BeginTx(ctx, &sql.TxOptions{Isolation: sql.LevelRepeatableRead})
		harness.Must(s.T, err)
		harness.Must(s.T, errors.Join(publish(8)(ctx, tx), tx.Commit()))

		id := cap.NewID()
		harness.Must(s.T, s.bus.Publish(ctx, cap.NoTx, "insert", 99, cap.WithID(id), cap.WithDelay(time.Hour)))
		harness.Must(s.T, s.bus.Cancel(ctx, id))
		harness.Must(s.T, s.bus.Publish(ctx, cap.NoTx, "insert", 99, cap.WithTimer("later"), cap.WithDelay(time.Hour)))
		_, err = s.bus.CancelTimer(ctx, cap.NoTx, "later")
		harness.Must(s.T, err)
		harness.Must(s.T, s.bus.PublishMany(ctx, cap.NoTx, cap.Outgoing{Topic: "insert", Msg: 9}, cap.Outgoing{Topic: "insert", Msg: 10}))

		handler := gormstore.SQLHandle(func(ctx context.Context, tx *sql.Tx, _ int) error { return publish(11)(ctx, tx) })
		s.handle("run", func(ctx context.Context) error { return handler(ctx, 0) })
		s.expect("every transaction", "", 1, 3, 5, 6, 7, 8, 9, 10, 11)
	})
}

// abortingPool is a wrapper whose transaction loses a conflict once, at the statement after the handler's insert.
// A Galera cluster reports its conflicts in that way.
type abortingPool struct {
	wrapperPool

	aborted atomic.Bool
}

type abortingTx struct {
	*sql.Tx

	pool     *abortingPool
	inserted bool
}

func (p *abortingPool) BeginTx(ctx context.Context, opts *sql.TxOptions) (gorm.ConnPool, error) {
	tx, err := p.DB.BeginTx(ctx, opts)
	return &abortingTx{Tx: tx, pool: p}, err
}

func (tx *abortingTx) ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error) {
	if tx.inserted && !tx.pool.aborted.Swap(true) {
		_, err := tx.Tx.ExecContext(ctx, "ROLLBACK")
		return nil, cmp.Or[error](err, &mysqldriver.MySQLError{Number: 1213, Message: "Deadlock found when trying to get lock"})
	}
	tx.inserted = strings.HasPrefix(query, "INSERT INTO items")
	return tx.Tx.ExecContext(ctx, query, args...)
}

func TestUnprotectedHandlerIsRepeatedAfterAReportedConflict(t *testing.T) {
	t.Parallel()
	plain := newSite(t, "own mariadb")
	harness.Must(t, plain.gorm.Exec("CREATE PROCEDURE loops() WHILE 0 DO SET @n = 1; END WHILE").Error)
	db, err := plain.store.DB().DB()
	harness.Must(t, err)
	pool := &abortingPool{wrapperPool: wrapperPool{db}}
	s := &site{T: t, kind: plain.kind, store: storeOn(t, gormmysql.New(gormmysql.Config{Conn: pool}))}
	t.Cleanup(func() { harness.Must(t, s.store.Close()) })
	s.start()
	handler := gormstore.Handle(func(ctx context.Context, tx *gorm.DB, _ int) error { return insert(ctx, tx.Statement.ConnPool, 1) })
	s.handle("run", func(ctx context.Context) error { return handler(ctx, 0) })
	s.expect("the handler", "", 1)
	if !pool.aborted.Load() {
		t.Error("no transaction was aborted")
	}
}

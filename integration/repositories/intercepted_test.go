package repositories

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	mysqldriver "github.com/go-sql-driver/mysql"
	gormmysql "gorm.io/driver/mysql"
	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/idempotency/gormtracker"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/mysql"
)

// These tests concern the statements that gocap runs on the application's MariaDB pool, behind a wrapper of the driver.

// interception runs before each statement. Its error replaces the statement.
type interception func(ctx context.Context, conn driver.ExecerContext, query string) error

type interceptingConnector struct {
	driver.Connector

	intercept atomic.Pointer[interception]
}

type driverConn interface {
	driver.Conn
	driver.ConnBeginTx
	driver.ExecerContext
	driver.QueryerContext
}

type interceptingConn struct {
	driverConn

	connector *interceptingConnector
}

func (c *interceptingConnector) Connect(ctx context.Context) (driver.Conn, error) {
	conn, err := c.Connector.Connect(ctx)
	if err != nil {
		return nil, err
	}
	return interceptingConn{conn.(driverConn), c}, nil
}

func (c interceptingConn) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	if intercept := c.connector.intercept.Load(); intercept != nil {
		if err := (*intercept)(ctx, c.driverConn, query); err != nil {
			return nil, err
		}
	}
	return c.driverConn.ExecContext(ctx, query, args)
}

func (c interceptingConn) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	if intercept := c.connector.intercept.Load(); intercept != nil {
		if err := (*intercept)(ctx, c.driverConn, query); err != nil {
			return nil, err
		}
	}
	return c.driverConn.QueryContext(ctx, query, args)
}

// next intercepts only the next statement that begins with prefix.
func (c *interceptingConnector) next(prefix string, f interception) {
	c.intercept.Store(new(interception(func(ctx context.Context, conn driver.ExecerContext, query string) error {
		if !strings.HasPrefix(query, prefix) || c.intercept.Swap(nil) == nil {
			return nil
		}
		return f(ctx, conn, query)
	})))
}

// newInterceptedSite has the triggers, and a bus that is not started.
func newInterceptedSite(t *testing.T) (*site, *interceptingConnector) {
	t.Helper()
	inner, err := mysqldriver.NewConnector(harness.NewMariaDB(t))
	harness.Must(t, err)
	connector := &interceptingConnector{Connector: inner}
	pool := sql.OpenDB(connector)
	t.Cleanup(func() { harness.Must(t, pool.Close()) })
	s := &site{T: t, kind: "own mariadb"}
	s.store, err = mysql.OpenDB(pool, gormstore.Config{})
	harness.Must(t, err)
	s.prepare()
	s.addHidingTriggers()
	s.bus = harness.NewBus(t, s.store, nil)
	harness.Must(t, s.bus.Migrate(t.Context()))
	return s, connector
}

// abortAsGalera does what a Galera node does at the next statement of a transaction that has lost a conflict.
func abortAsGalera(ctx context.Context, conn driver.ExecerContext, _ string) error {
	if _, err := conn.ExecContext(ctx, "ROLLBACK", nil); err != nil {
		return err
	}
	return &mysqldriver.MySQLError{Number: 1213, Message: "Deadlock found when trying to get lock"}
}

func poolOf(tx any) gorm.ConnPool { return tx.(*gorm.DB).Statement.ConnPool }

func TestConflictAtTheCallGuardIsAConflictOfInTx(t *testing.T) {
	t.Parallel()
	s, connector := newInterceptedSite(t)
	err := s.bus.InTx(t.Context(), func(ctx context.Context, tx cap.Tx) error {
		harness.Must(t, cap.AfterCommit(ctx, func(context.Context) { t.Error("the hook has run") }))
		connector.next("RELEASE SAVEPOINT", abortAsGalera)
		_, err := poolOf(tx).ExecContext(ctx, "EXECUTE IMMEDIATE 'INSERT INTO items VALUES (1)'")
		return err
	})
	if !errors.Is(err, storage.ErrConflict) {
		t.Errorf("got %v, want a conflict", err)
	}
	s.expect("InTx", "")
}

func TestFirstTransactionIsProtectedAlthoughTheInspectionFails(t *testing.T) {
	t.Parallel()
	s, connector := newInterceptedSite(t)
	pool, err := s.store.DB().DB()
	harness.Must(t, err)
	store := storeOn(t, gormmysql.New(gormmysql.Config{Conn: pool}))
	defer func() { harness.Must(t, store.Close()) }()
	connector.intercept.Store(new(interception(func(_ context.Context, _ driver.ExecerContext, query string) error {
		if strings.HasPrefix(query, "SHOW") {
			return errPlanned
		}
		return nil
	})))
	err = harness.NewBus(t, store, nil).InTx(t.Context(), func(ctx context.Context, tx cap.Tx) error {
		return errors.Join(s.insertLosingDeadlock(ctx, poolOf(tx)), insert(ctx, poolOf(tx), 3))
	})
	if !errors.Is(err, storage.ErrTxDone) {
		t.Errorf("got %v, want ErrTxDone", err)
	}
	s.expect("InTx", "")
}

// The rollback waits for a statement that gets no reply, as on a connection whose packets are dropped.
func TestInTxReturnsAlthoughItsConnectionIsStuck(t *testing.T) {
	t.Parallel()
	s, connector := newInterceptedSite(t)
	released := make(chan struct{})
	defer close(released)
	stuck := make(chan struct{})
	connector.next("DO 1", func(context.Context, driver.ExecerContext, string) error {
		close(stuck)
		<-released
		return errPlanned
	})
	var returned atomic.Bool
	go func() {
		defer returned.Store(true)
		_ = s.bus.InTx(t.Context(), func(ctx context.Context, tx cap.Tx) error {
			go func() { _, _ = poolOf(tx).ExecContext(ctx, "DO 1") }()
			<-stuck
			return errPlanned
		})
	}()
	testwait.Eventually(t, "InTx returns", returned.Load)
}

func TestTwoStatementCachesAreNoWrapper(t *testing.T) {
	t.Parallel()
	s, _ := newInterceptedSite(t)
	db := s.store.DB().Session(&gorm.Session{PrepareStmt: true}).Session(&gorm.Session{PrepareStmt: true})
	store := gormstore.New(db, gormstore.Config{})
	tracker := gormtracker.New(db, gormtracker.Config{})
	harness.Must(t, tracker.Migrate(t.Context()))
	harness.Must(t, tracker.Once(t.Context(), "key", func(context.Context) error { return nil }))
	defer func() { harness.Must(t, store.Close()) }()
	harness.Must(t, harness.NewBus(t, store, nil).InTx(t.Context(), func(ctx context.Context, tx cap.Tx) error { return insert(ctx, poolOf(tx), 1) }))
	s.expect("InTx", "", 1)
}

func TestTrackerLeavesAutocommitOffInAPoolWithoutIt(t *testing.T) {
	t.Parallel()
	cfg := harness.NewMariaDB(t)
	cfg.Params = map[string]string{"autocommit": "0"}
	db, err := gorm.Open(gormmysql.Open(cfg.FormatDSN()), harness.QuietGORM())
	harness.Must(t, err)
	pool, err := db.DB()
	harness.Must(t, err)
	defer func() { harness.Must(t, pool.Close()) }()
	pool.SetMaxOpenConns(1)
	tracker := gormtracker.New(db, gormtracker.Config{})
	harness.Must(t, tracker.Migrate(t.Context()))
	harness.Must(t, tracker.Once(t.Context(), "key", func(context.Context) error { return nil }))
	if harness.Int(t, db, "SELECT @@autocommit") != 0 {
		t.Error("the pool's connection has autocommit")
	}
}

func TestTrackerRefusesOnlyATransactionThatNothingProtects(t *testing.T) {
	t.Parallel()
	eachHidingSite(t, func(s *site) {
		ctx := s.Context()
		tracker := gormtracker.New(s.store.DB(), gormtracker.Config{})
		harness.Must(s.T, tracker.Migrate(ctx))
		keys := 0
		once := func(ctx context.Context, on *gormtracker.Tracker) error {
			keys++
			return on.Once(ctx, fmt.Sprint(keys), func(context.Context) error { return nil })
		}
		in := func(tx *gorm.DB) error { return once(ctx, tracker.In(tx)) }
		harness.Must(s.T, s.gorm.Transaction(in))
		harness.Must(s.T, s.bus.InTx(ctx, func(_ context.Context, tx cap.Tx) error { return in(tx.(*gorm.DB)) }))
		harness.Must(s.T, tracker.Once(ctx, "outer", func(ctx context.Context) error { return once(ctx, tracker) }))
		if s.kind != "mariadb" {
			s.refused("the plain pool", s.store.DB().Transaction(in), "trigger reserves")
			s.dropHidingTriggers()
		}
		harness.Must(s.T, s.store.DB().Transaction(in))
	})
}

package ownpool

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"strings"
	"sync/atomic"
	"testing"

	mysqldriver "github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5/stdlib"
	"gorm.io/gorm"
	"gorm.io/plugin/dbresolver"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
)

// splitter stands for a proxy that sends plain reads to a replica. That has no data here, so it gets only the
// reads without a table.
type splitter struct {
	driver           driver.Driver
	primary, replica string
	reads            atomic.Int64 // how many more go to the replica
}

type splitConn struct {
	contextConn

	replica contextConn
	of      *splitter
	inTx    bool
}

type contextConn interface {
	driver.Conn
	driver.ConnBeginTx
	driver.ExecerContext
	driver.QueryerContext
	driver.NamedValueChecker
}

func (s *splitter) Driver() driver.Driver { return s.driver }

func (s *splitter) Connect(context.Context) (driver.Conn, error) {
	primary, err := s.driver.Open(s.primary)
	if err != nil {
		return nil, err
	}
	replica, err := s.driver.Open(s.replica)
	if err != nil {
		return nil, errors.Join(err, primary.Close())
	}
	return &splitConn{contextConn: primary.(contextConn), replica: replica.(contextConn), of: s}, nil
}

func (c *splitConn) Close() error { return errors.Join(c.contextConn.Close(), c.replica.Close()) }

func (c *splitConn) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	if !c.inTx && strings.HasPrefix(query, "SELECT") && !strings.Contains(query, "FROM") && c.of.reads.Add(-1) >= 0 {
		return c.replica.QueryContext(ctx, query, args)
	}
	return c.contextConn.QueryContext(ctx, query, args)
}

func (c *splitConn) BeginTx(ctx context.Context, opts driver.TxOptions) (driver.Tx, error) {
	_, err := c.contextConn.BeginTx(ctx, opts)
	c.inTx = err == nil
	return c, err
}

func (c *splitConn) Commit() error { return c.end("COMMIT") }

func (c *splitConn) Rollback() error { return c.end("ROLLBACK") }

func (c *splitConn) end(statement string) error {
	c.inTx = false
	_, err := c.ExecContext(context.Background(), statement, nil)
	return err
}

func newSplitter(t *testing.T, kind string) *splitter {
	t.Helper()
	if kind == "postgres" {
		dsn := harness.NewPostgres(t)
		return &splitter{driver: stdlib.GetDefaultDriver(), primary: dsn, replica: harness.WithSetting(t, dsn, "default_transaction_read_only", "on")}
	}
	return &splitter{driver: mysqldriver.MySQLDriver{}, primary: harness.NewDSN(t, "mariadb"), replica: testenv.StartMariaDB(t, "read-only=ON").DSN}
}

const splitNote = "send reads to a replica"

func wantNoSplitNote(t *testing.T, store *gormstore.Store, situation string) {
	t.Helper()
	for range 3 {
		harness.Must(t, store.Check(t.Context()))
		if harness.Mentions(harness.Risks(store), splitNote) {
			t.Fatalf("%s gives a note: %q", situation, store.Risks())
		}
	}
}

func TestSplitReadsAreRefused(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	for _, kind := range []string{"postgres", "mysql"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			proxy := newSplitter(t, kind)
			db := openGORM(t, dialector(kind, "", sql.OpenDB(proxy)))
			store := storeOn(t, db)
			replica := openGORM(t, dialector(kind, proxy.replica, nil))
			harness.Must(t, db.Use(dbresolver.Register(dbresolver.Config{Replicas: []gorm.Dialector{dialector(kind, "", replica.ConnPool)}})))
			wantNoSplitNote(t, store, "dbresolver")

			proxy.reads.Store(2)
			wantNoSplitNote(t, store, "a promotion between a read and its transaction")

			if kind == "mysql" {
				exec(t, replica, "CREATE DATABASE shop")
				wantNoSplitNote(t, storeOn(t, openGORM(t, dialector(kind, proxy.replica+"shop", nil))), "a read-only server on which the user may write")
			}

			var handled harness.Journal
			bus := harness.StartBus(t, store, newQueue(), harness.WithSubscriptions(harness.Subscribe("t", handled.Handle)))
			member, err := store.Join(t.Context(), storage.Instance{Box: storage.Outbox, Version: "other", Lease: harness.Never})
			harness.Must(t, err)
			poll := func() error {
				_, _, err := member.Due(t.Context(), storage.Query{Lanes: []storage.Lane{{Limit: 1}}})
				return err
			}
			proxy.reads.Store(1 << 40)
			harness.WantNote(t, bus, splitNote)
			for what, err := range map[string]error{
				"a poll": poll(),
				"Start":  harness.NewBus(t, gormstore.New(db, gormstore.Config{}), newQueue()).Start(t.Context()),
			} {
				if err == nil || !strings.Contains(err.Error(), splitNote) {
					t.Errorf("%s: %v, want a refusal", what, err)
				}
			}
			allowing := harness.StartBus(t, gormstore.New(db, gormstore.Config{AllowLoss: true, TablePrefix: "allowing_"}), newQueue())
			harness.WantNote(t, allowing, splitNote)

			proxy.reads.Store(0)
			testwait.Eventually(t, "polls resume without a check", func() bool { return poll() == nil })
			handled.WaitFor(t, harness.PublishRange(t, bus, "t", 0, 1))
			testwait.Eventually(t, "the note has gone", func() bool { return !harness.Mentions(bus.Health(t.Context()).Notes, splitNote) })
		})
	}
}

func TestLocalCommitsBesideASynchronousStandbyAreUnsafe(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	const risk = "synchronous_commit is local"
	servers := harness.StartReplicated(t)
	isListed := func() bool {
		bus := harness.StartBus(t, harness.OpenStore(t, "postgres", servers.Primary.DSN, 4), newQueue())
		defer harness.Stop(t, bus)
		return harness.Mentions(harness.Health(t.Context(), t, bus).Settings, risk)
	}
	if isListed() {
		t.Error("the default setting is listed")
	}
	harness.ExecPostgres(t, servers.Primary.DSN, "ALTER ROLE postgres SET synchronous_commit = local")
	if !isListed() {
		t.Error("the setting is not listed")
	}
	servers.SetSynchronous(t, false)
	if isListed() {
		t.Error("the setting is listed without a synchronous standby")
	}
}

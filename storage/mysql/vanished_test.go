package mysql_test

import (
	"context"
	"database/sql"
	"testing"
	"time"

	driver "github.com/go-sql-driver/mysql"
	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/sqltx/tx/commitguard"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/internal/sqltest"
	"github.com/capbus/gocap/storage/mysql"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

// eachPool runs a test with the function that opens a store on the pool of Open, and on the application's.
func eachPool(t *testing.T, test func(t *testing.T, openStore func(dsn string) *gormstore.Store)) {
	t.Helper()
	t.Run("Open", func(t *testing.T) {
		t.Parallel()
		test(t, func(dsn string) *gormstore.Store { return open(t, dsn) })
	})
	t.Run("OpenDB", func(t *testing.T) {
		t.Parallel()
		test(t, func(dsn string) *gormstore.Store {
			db, err := sql.Open("mysql", dsn)
			must(t, err)
			s, err := mysql.OpenDB(db, gormstore.Config{Closer: db})
			must(t, err)
			t.Cleanup(func() { must(t, s.Close()) })
			return s
		})
	})
}

// timeouts returns the parameters of a DSN whose sessions may be idle for long.
func timeouts(t *testing.T) []string {
	t.Helper()
	if isMariaDB(t) {
		return []string{"wait_timeout=700", "idle_transaction_timeout=600", "idle_write_transaction_timeout=500"}
	}
	return []string{"wait_timeout=700"}
}

func TestVanishedInstanceKeepsNoReceivedMessageLocked(t *testing.T) {
	t.Parallel()
	testenv.Full(t) // the server must wait for the deadline
	eachPool(t, func(t *testing.T, openStore func(string) *gormstore.Store) {
		t.Helper()
		direct := dsn(t, newDatabase(t, ""), timeouts(t)...)
		healthy := open(t, direct)
		must(t, healthy.Migrate(t.Context()))
		c, err := driver.ParseDSN(direct)
		must(t, err)
		hole := testenv.NewHole(t, c.Addr)
		c.Addr = hole.Addr
		c.ReadTimeout = 10 * time.Second // a COMMIT on the application's pool ignores its context
		vanishing, err := openStore(c.FormatDSN()).Join(t.Context(), storage.Instance{Box: storage.Inbox, Version: sqltest.Version, Lease: time.Minute})
		must(t, err)
		survivor := sqltest.Join(t, healthy, storage.Inbox)

		const commit = "\x03COMMIT" // with the byte that begins a query, so that READ COMMITTED does not match
		lost := hole.ForgetAt(commit)
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		if _, err := vanishing.Accept(ctx, sqltest.Incoming("1"), sqltest.Incoming("2")); err == nil {
			t.Fatal("the messages were stored without a COMMIT")
		}
		testwait.Receive(t, "COMMIT", lost)
		fresh, err := survivor.Accept(t.Context(), sqltest.Incoming("1"), sqltest.Incoming("2"))
		if err != nil || len(fresh) != 2 {
			t.Errorf("another instance has stored %d messages, with the error %v", len(fresh), err)
		}
	})
}

func TestVanishedPublisherKeepsNoIDLocked(t *testing.T) {
	t.Parallel()
	testenv.Full(t) // the server must wait for its limit
	eachPool(t, func(t *testing.T, openStore func(string) *gormstore.Store) {
		t.Helper()
		direct := dsn(t, newDatabase(t, ""), timeouts(t)...)
		healthy := open(t, direct)
		must(t, healthy.Migrate(t.Context()))
		c, err := driver.ParseDSN(direct)
		must(t, err)
		hole := testenv.NewHole(t, c.Addr)
		c.Addr = hole.Addr
		c.ReadTimeout = 10 * time.Second
		id := cap.NewID()
		publish := func(s *gormstore.Store) error {
			bus, err := cap.New(cap.Options{Storage: s, Transport: memqueue.New(memqueue.Config{}), Registry: &subscribe.Registry{}})
			must(t, err)
			return bus.Publish(t.Context(), cap.NoTx, "t", 1, cap.WithID(id))
		}
		vanishing := openStore(c.FormatDSN())
		lost := hole.ForgetAt("\x03COMMIT")
		if publish(vanishing) == nil {
			t.Fatal("the message was stored without a COMMIT")
		}
		testwait.Receive(t, "COMMIT", lost)
		must(t, publish(healthy))
	})
}

func TestOwnTransactionsRestoreTheSessionsTimeouts(t *testing.T) {
	t.Parallel()
	eachPool(t, func(t *testing.T, openStore func(string) *gormstore.Store) {
		t.Helper()
		s := openStore(dsn(t, newDatabase(t, ""), timeouts(t)...))
		must(t, s.Migrate(t.Context()))
		sqltest.Pool(t, s).SetMaxOpenConns(1)
		m := sqltest.Join(t, s, storage.Inbox)
		ctx, cancel := context.WithTimeout(t.Context(), testwait.Timeout)
		defer cancel()
		_, err := m.Accept(ctx, sqltest.Incoming("1"), sqltest.Incoming("2"))
		must(t, err)
		restored := "SELECT @gocap_wait = 700 AND @@wait_timeout = 700 /*M! AND @@idle_transaction_timeout = 600" +
			" AND @@idle_write_transaction_timeout = 500 AND @@idle_readonly_transaction_timeout = 0 */"
		if sqltest.Count(t, s, restored) != 1 {
			t.Error("the session does not have its timeouts")
		}
	})
}

// The scheduler begins its transactions as the application does.
func TestOnlyBackgroundTransactionsHaveAShortIdleLimit(t *testing.T) {
	t.Parallel()
	eachPool(t, func(t *testing.T, openStore func(string) *gormstore.Store) {
		t.Helper()
		s := openStore(dsn(t, newDatabase(t, ""), "wait_timeout=700"))
		sqltest.Pool(t, s).SetMaxOpenConns(1)
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
		defer cancel()
		limitIn := func(ctx context.Context) (seconds int) {
			tx, err := s.Begin(ctx)
			must(t, err)
			must(t, tx.Value().(*gorm.DB).Raw("SELECT @@wait_timeout").Scan(&seconds).Error)
			must(t, tx.Commit())
			return seconds
		}
		if seconds := limitIn(commitguard.Background(ctx)); seconds > 300 {
			t.Errorf("a background transaction may be idle for %d s", seconds)
		}
		if seconds := limitIn(ctx); seconds != 700 {
			t.Errorf("the application's transaction may be idle for %d s", seconds)
		}
	})
}

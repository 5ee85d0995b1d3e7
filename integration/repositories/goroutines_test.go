package repositories

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/subscribe"
)

func (s *site) createAccounts() {
	harness.Must(s.T, errors.Join(s.gorm.Exec("CREATE TABLE accounts (id integer PRIMARY KEY, cents bigint)").Error,
		s.gorm.Exec("INSERT INTO accounts VALUES (1, 0), (2, 0)").Error, s.gorm.Exec("CREATE TABLE prices (id integer PRIMARY KEY)").Error))
}

// forUpdate is empty on SQLite, where a transaction locks the database.
func (s *site) forUpdate() string {
	if s.is("sqlite") {
		return ""
	}
	return " FOR UPDATE"
}

// deposit reads a balance with a lock, and stores it after a pause.
func (s *site) deposit(ctx context.Context, on pool, pause time.Duration) error {
	tx, err := on.begin(ctx)
	if err != nil {
		return err
	}
	cents, err := tx.number(ctx, "SELECT cents FROM accounts WHERE id = 1"+s.forUpdate())
	time.Sleep(pause)
	return errors.Join(err, tx.exec(ctx, fmt.Sprintf("UPDATE accounts SET cents = %d WHERE id = 1", cents+100)), tx.commit(ctx))
}

func (s *site) balance() int {
	return harness.Int(s.T, s.store.DB(), "SELECT cents FROM accounts WHERE id = 1")
}

func TestGoroutinesLoseNoUpdate(t *testing.T) {
	t.Parallel()
	eachPool(t, func(s *site, following, _ pool) {
		s.createAccounts()
		s.start()
		s.commits("deposits", func(ctx context.Context) error {
			return together(15, func(n int) error {
				if n > 10 {
					return following.exec(ctx, "UPDATE accounts SET cents = cents + 1 WHERE id = 1")
				}
				return s.deposit(ctx, following, time.Millisecond)
			})
		})
		if got := s.balance(); got != 1005 {
			s.Errorf("the balance is %d, want 1005", got)
		}
		s.commits("transaction that waits for its goroutines", func(ctx context.Context) error {
			tx, err := following.begin(ctx)
			if err != nil {
				return err
			}
			return errors.Join(tx.exec(ctx, "INSERT INTO items VALUES (4)"),
				together(3, func(n int) error { return s.gorm.WithContext(ctx).Create(&item{n}).Error }),
				tx.exec(ctx, "INSERT INTO items VALUES (5)"), tx.commit(ctx))
		}, upTo(5)...)
	})
}

func TestSlowTransactionLosesNoUpdate(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	eachPool(t, func(s *site, following, _ pool) {
		s.createAccounts()
		s.start()
		s.fails("slow deposit", "could lose an update", func(ctx context.Context) error {
			tx, err := following.begin(ctx)
			if err != nil {
				return err
			}
			cents, err := tx.number(ctx, "SELECT cents FROM accounts WHERE id = 1"+s.forUpdate())
			return errors.Join(err, together(1, func(int) error { return s.deposit(ctx, following, 0) }),
				tx.exec(ctx, fmt.Sprintf("UPDATE accounts SET cents = %d WHERE id = 1", cents+100)), tx.commit(ctx))
		})
		if got := s.balance(); got != 0 {
			s.Errorf("the balance is %d after a failure", got)
		}
	})
}

func TestGoroutinesKeepTheirOwnTenant(t *testing.T) {
	t.Parallel()
	eachPool(t, func(s *site, following, _ pool) {
		s.start()
		s.commits("tenants", func(ctx context.Context) error {
			return together(10, func(n int) error {
				tx, err := following.begin(ctx)
				if err != nil {
					return err
				}
				err = tx.exec(ctx, "SET LOCAL app.tenant = "+strconv.Itoa(n))
				time.Sleep(time.Millisecond)
				return errors.Join(err, tx.exec(ctx, "INSERT INTO items VALUES (current_setting('app.tenant')::int)"), tx.commit(ctx))
			})
		}, upTo(10)...)
	}, "postgres", "pgx")
}

func TestManyCreatesHoldFewLocks(t *testing.T) {
	t.Parallel()
	rows := 640
	if testenv.IsFull() {
		rows = testenv.Sized(20000, rows)
	}
	s := newSite(t, "postgres")
	s.start()
	var most atomic.Int64
	harness.Must(t, s.bus.JoinTx(t.Context(), func(ctx context.Context, _ cap.Tx) error {
		return together(32, func(first int) error {
			db := s.gorm.WithContext(ctx)
			for n := first; n <= rows; n += 32 {
				var locks int64
				err := db.Create(&item{n}).Error
				if err == nil && first == 1 {
					err = db.Raw("SELECT count(*) FROM pg_locks WHERE pid = pg_backend_pid()").Scan(&locks).Error
					most.Store(max(most.Load(), locks))
				}
				if err != nil {
					return err
				}
			}
			return nil
		})
	}))
	stored := harness.Int(t, s.store.DB(), "SELECT count(*) FROM items")
	t.Logf("%d rows, at most %d locks", stored, most.Load())
	if stored != rows || most.Load() > 20 {
		t.Errorf("want %d rows and at most 20 locks", rows)
	}
}

// The read waits for a lock that the test releases only after the cancelled call has returned.
func TestCancelledReadLeavesTheTransactionUsable(t *testing.T) {
	t.Parallel()
	eachPool(t, func(s *site, following, _ pool) {
		s.createAccounts()
		lock, unlock := "BEGIN; LOCK TABLE accounts", "COMMIT"
		waiting := "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'"
		if s.is("mysql") {
			lock, unlock = "LOCK TABLES accounts WRITE", "UNLOCK TABLES"
			waiting = "SELECT count(*) FROM information_schema.processlist WHERE db = DATABASE() AND state LIKE 'Waiting for table%'"
		}
		plain, err := s.store.DB().DB()
		harness.Must(s.T, err)
		blocker, err := plain.Conn(s.Context())
		harness.Must(s.T, err)
		defer func() { harness.Must(s.T, blocker.Close()) }()
		cancelledRead := func(ctx context.Context) error {
			reading, cancel := context.WithCancel(ctx)
			var watcher sync.WaitGroup
			defer watcher.Wait()
			watcher.Go(func() {
				defer cancel()
				for ctx.Err() == nil && harness.Int(s.T, s.store.DB(), waiting) == 0 {
					time.Sleep(time.Millisecond)
				}
			})
			if _, err := following.number(reading, "SELECT count(*) FROM accounts"); !errors.Is(err, context.Canceled) {
				return fmt.Errorf("the read has returned %w", err)
			}
			return nil
		}
		s.start(
			harness.Subscribe("carries on", func(ctx context.Context, _ int) error {
				err := errors.Join(following.exec(ctx, "INSERT INTO items VALUES (1)"), cancelledRead(ctx))
				_, unlocked := blocker.ExecContext(ctx, unlock)
				return errors.Join(err, unlocked, following.exec(ctx, "INSERT INTO items VALUES (2)"))
			}, subscribe.FailedRetryCount(1)),
			harness.Subscribe("times out", func(ctx context.Context, _ int) error {
				return errors.Join(cancelledRead(ctx), following.exec(ctx, "INSERT INTO items VALUES (1)"))
			}, subscribe.FailedRetryCount(1), subscribe.Timeout(time.Second)))
		try := func(topic, failure string, items ...int) {
			_, err := blocker.ExecContext(s.Context(), lock)
			harness.Must(s.T, err)
			s.publish("", topic, 0)
			s.expect(topic, failure, items...)
		}
		try("carries on", "", 1, 2)
		try("times out", "took longer than 1s")
		_, err = blocker.ExecContext(s.Context(), unlock)
		harness.Must(s.T, err)
	}, "postgres", "pgx", "mariadb", "own pq")
}

func TestGormTransactionsOfGoroutinesRollBackAlone(t *testing.T) {
	t.Parallel()
	eachSite(t, func(s *site) {
		s.start()
		s.commits("odd ones", func(ctx context.Context) error {
			return together(8, func(n int) error {
				err := s.gorm.WithContext(ctx).Transaction(func(tx *gorm.DB) error {
					err := errors.Join(tx.Create(&item{n}).Error, cap.Publish(ctx, tx, "insert", n+10))
					if err == nil && n%2 == 0 {
						return errPlanned
					}
					return err
				}, &sql.TxOptions{})
				if errors.Is(err, errPlanned) {
					return nil
				}
				return err
			})
		}, 1, 3, 5, 7, 11, 13, 15, 17)
	}, harness.Kinds()...)
}

package repositories

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/subscribe"
)

// After a deadlock, MySQL would commit each further statement by itself.
func TestWriteAfterADeadlock(t *testing.T) {
	t.Parallel()
	eachSite(t, func(s *site) {
		harness.Must(s.T, errors.Join(s.gorm.Exec("CREATE TABLE locks (n integer PRIMARY KEY, v integer)").Error,
			s.gorm.Exec("INSERT INTO locks VALUES (1, 0), (2, 0)").Error))
		crossing := func(topic string, lock func(ctx context.Context, n int) error) subscribe.Subscription {
			var calls atomic.Int64
			var both sync.WaitGroup
			both.Add(2)
			return harness.Subscribe(topic, func(ctx context.Context, n int) error {
				err := lock(ctx, n)
				if calls.Add(1) <= 2 {
					both.Done()
					both.Wait()
				}
				return errors.Join(err, lock(ctx, 3-n), insert(ctx, s.sql, n))
			}, subscribe.Concurrency(2), subscribe.FailedRetryCount(3))
		}
		s.start(
			crossing("rows", func(ctx context.Context, n int) error {
				_ = s.gorm.WithContext(ctx).Table("locks").Where("n = ?", n).Update("v", n).Error
				return nil
			}),
			crossing("timers", func(ctx context.Context, n int) error {
				name := string(rune('a' + n)) //nolint:gosec // a small number
				if err := cap.Publish(ctx, nil, "insert", 9, cap.WithTimer(name), cap.WithDelay(time.Hour)); err != nil {
					return err
				}
				_, err := cap.CancelTimer(ctx, nil, name)
				return err
			}))
		for _, topic := range []string{"rows", "timers"} {
			s.publish("", topic, 1, 2)
			s.expect(topic, "", 1, 2)
		}
	}, "postgres", "pgx", "mariadb", "own mariadb")
}

// The procedure might have committed before its error.
func TestWriteAfterARollbackByTheServer(t *testing.T) {
	t.Parallel()
	eachSite(t, func(s *site) {
		harness.Must(s.T, s.gorm.Exec("CREATE PROCEDURE give_up() BEGIN ROLLBACK; SIGNAL SQLSTATE '45000'; END").Error)
		s.start()
		s.fails("procedure", "may be committed", func(ctx context.Context) error {
			_, _ = s.sql.ExecContext(ctx, "CALL give_up()")
			return insert(ctx, s.sql, 1)
		})
	}, "mariadb", "own mariadb")
}

// The repository would release such a lock before its writes are committed.
func TestLockOfASession(t *testing.T) {
	t.Parallel()
	eachSite(t, func(s *site) {
		s.start()
		lock := "SELECT pg_try_advisory_lock(1)"
		unlock := "SELECT pg_advisory_unlock(1)"
		if s.is("mysql") {
			lock = "SELECT GET_LOCK(DATABASE(), 0)"
			unlock = "SELECT RELEASE_LOCK(DATABASE())"
		}
		locked := func(ctx context.Context) error {
			conn, err := s.sql.Conn(ctx)
			if err != nil {
				return err
			}
			var released bool
			err = errors.Join(conn.QueryRowContext(ctx, lock).Scan(new(bool)), conn.QueryRowContext(ctx, unlock).Scan(&released), conn.Close())
			if err == nil && !released {
				s.Error("the connection did not hold the lock")
			}
			return err
		}
		s.fails("in the transaction", "pg_advisory_xact_lock", locked)
		if s.kind == "own wrapper" {
			s.refused("on the pool", s.sql.QueryRowContext(s.Context(), lock).Scan(new(bool)), "wrapper")
			return
		}
		s.commits("with NoTx", func(ctx context.Context) error { return locked(cap.ContextWithTx(ctx, cap.NoTx)) })
	}, "postgres", "pgx", "mariadb", "own wrapper")
}

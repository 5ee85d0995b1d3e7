package repositories

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/sqltx/tx/ahead"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/subscribe"
)

// This file tests handlers behind real proxies.

func proxiedKinds() []string {
	kinds := []string{"tapped exec pgpool", "tapped cache_statement pgpool", "tapped exec pgbouncer pipelined", "own pgx pgbouncer", "own pgx pgpool"}
	if !testenv.IsFull() {
		return kinds
	}
	return append(kinds, "own pq pgbouncer", "own pq pgpool",
		"tapped prepared pgpool", "tapped cache_describe pgpool", "tapped describe_exec pgpool", "tapped simple_protocol pgpool",
		"tapped pgx pgpool", "tapped pgx pgpool unpipelined", "tapped exec pgpool unpipelined", "tapped exec pgbouncer", "tapped simple_protocol pgbouncer pipelined")
}

// read checks that a query gets its own result.
func (s *site) read(ctx context.Context, want int) error {
	var got []int
	if err := s.gorm.WithContext(ctx).Raw("SELECT ?::int", want).Scan(&got).Error; err != nil {
		return err
	}
	if len(got) != 1 || got[0] != want {
		return fmt.Errorf("the read of %d has returned %v", want, got)
	}
	return nil
}

// firstCalls returns ways to store an item, each of which sends other messages behind BEGIN.
func (s *site) firstCalls() []func(ctx context.Context, n int) error {
	create := func(ctx context.Context, n int) error { return s.gorm.WithContext(ctx).Create(&item{n}).Error }
	return []func(context.Context, int) error{
		create,
		func(ctx context.Context, n int) error { return insert(ctx, s.sql, n) }, // without arguments, it is a simple query
		func(ctx context.Context, n int) error { return errors.Join(s.read(ctx, -n), create(ctx, n)) },
		func(ctx context.Context, n int) error {
			return s.inTx(func(ctx context.Context, tx *sql.Tx) error { return errors.Join(insert(ctx, tx, n), tx.Commit()) })(ctx)
		},
		func(ctx context.Context, n int) error {
			if s.gorm.WithContext(ctx).Create([]item{{n}, {n}}).Error == nil {
				return errors.New("a duplicate was accepted")
			}
			return create(ctx, n)
		},
	}
}

func TestEachReadGetsItsOwnResultBehindAProxy(t *testing.T) {
	t.Parallel()
	const messages = 500
	eachSite(t, func(s *site) {
		firstCalls := s.firstCalls()
		// A second attempt would hide a failure, because it does not defer BEGIN.
		s.start(harness.Subscribe("item", func(ctx context.Context, n int) error {
			if err := firstCalls[n%len(firstCalls)](ctx, n); err != nil {
				return err
			}
			for i := range 3 {
				if err := s.read(ctx, 1000*n+i); err != nil {
					return err
				}
			}
			return s.gorm.WithContext(ctx).Create(&item{messages + n}).Error
		}, subscribe.FailedRetryCount(1), subscribe.Concurrency(4)))
		for _, n := range upTo(messages) {
			harness.Must(s.T, s.bus.Publish(s.Context(), cap.NoTx, "item", n))
		}
		s.expect("all messages", "", upTo(2*messages)...)
		if log := s.log.String(); strings.Contains(log, "trying again") {
			s.Errorf("a handler was repeated:\n%s", log)
		}
	}, proxiedKinds()...)
}

// The proxy must pass on the reply to BEGIN while the next statement is still running.
func TestLongFirstStatementBehindPgpool(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	s := newSite(t, "tapped exec pgpool")
	s.start()
	var calls atomic.Int64
	s.handle("run", func(ctx context.Context) error {
		calls.Add(1)
		return s.gorm.WithContext(ctx).Exec("INSERT INTO items SELECT 1 FROM pg_sleep(?)", ahead.BeginTimeout.Seconds()+1).Error
	})
	s.expect("a long statement", "", 1)
	if calls.Load() != 1 {
		t.Errorf("%d calls", calls.Load())
	}
}

// PgBouncer ignores a cancel request once its client has disconnected, and the statement would keep its locks.
func TestCancelledStatementBehindASavepointEndsOnTheServer(t *testing.T) {
	t.Parallel()
	eachSite(t, func(s *site) {
		s.start()
		sleeps := func() (found bool) {
			const text = "SELECT EXISTS (SELECT FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'PgSleep')"
			harness.Must(s.T, s.store.DB().Raw(text).Scan(&found).Error)
			return found
		}
		ctx, cancel := context.WithCancel(s.Context())
		defer cancel()
		result := make(chan error, 1)
		go func() {
			result <- s.bus.InTx(ctx, func(ctx context.Context, _ cap.Tx) error {
				return s.gorm.WithContext(ctx).Table("items").Create(map[string]any{"n": gorm.Expr("(SELECT 1 FROM pg_sleep(?))", 3600)}).Error
			})
		}()
		testwait.Eventually(s.T, "the statement runs", sleeps)
		cancel()
		s.refused("the transaction", <-result, context.Canceled.Error())
		testwait.Eventually(s.T, "the statement has ended", func() bool { return !sleeps() })
		s.commits("next", func(ctx context.Context) error { return insert(ctx, s.sql, 1) }, 1)
	}, "tapped exec pgbouncer pipelined")
}

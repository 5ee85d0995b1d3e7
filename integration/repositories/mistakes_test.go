package repositories

import (
	"context"
	"database/sql"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/subscribe"
)

const (
	refusedCommit = "return nil to commit"
	endedItself   = "ended the inbox transaction itself"
)

func TestHandlerThatEndsItsTransaction(t *testing.T) {
	t.Parallel()
	eachSite(t, func(s *site) {
		var calls atomic.Int64
		next := func() int { return int(calls.Add(1)) } // so that each committed attempt leaves an item
		ending := func(end func(tx *sql.Tx, n int) error) func(context.Context, int) error {
			return gormstore.SQLHandle(func(ctx context.Context, tx *sql.Tx, n int) error {
				return errors.Join(insert(ctx, tx, next()), end(tx, n))
			})
		}
		commit := ending(func(tx *sql.Tx, _ int) error { return tx.Commit() })
		twice := subscribe.FailedRetryCount(2)
		s.start(
			harness.Subscribe("sql", commit, twice),
			harness.Subscribe("gorm", gormstore.Handle(func(_ context.Context, tx *gorm.DB, _ int) error {
				return errors.Join(tx.Create(&item{next()}).Error, tx.Commit().Error)
			}), twice),
			harness.Subscribe("shared", ending(func(tx *sql.Tx, _ int) error {
				if calls.Load()%3 == 0 {
					return tx.Commit()
				}
				return nil
			}), twice, subscribe.SharedTx(8), subscribe.Concurrency(1)),
			subscribe.ToBatch("batch", func(ctx context.Context, _ []int) error { return commit(ctx, 0) }, subscribe.Batch(3, time.Hour), twice),
			harness.Subscribe("statement", ending(func(tx *sql.Tx, _ int) error {
				_, err := tx.Exec("COMMIT")
				return err
			}), twice),
			harness.Subscribe("error", ending(func(tx *sql.Tx, _ int) error {
				if calls.Load() == 1 {
					return errors.Join(tx.Rollback(), errPlanned)
				}
				return nil
			}), twice),
		)
		try := func(topic string, messages int, failure string, items ...int) {
			calls.Store(0)
			s.publish("", topic, upTo(messages)...)
			s.expect(topic, failure, items...)
		}
		if strings.HasPrefix(s.kind, "own") {
			try("sql", 1, endedItself, 1)
			try("shared", 8, endedItself, upTo(8)...)
			try("batch", 3, endedItself, 1)
			try("gorm", 1, endedItself, 1)
		} else {
			try("sql", 1, refusedCommit)
		}
		try("gorm", 1, refusedCommit)
		try("error", 1, "", 2)
		if s.kind != "own mariadb" { // there it looks like an ignored deadlock, which is retried
			try("statement", 1, endedItself, 1)
		}
	}, "sqlite", "postgres", "mariadb", "own pq", "own mariadb", "own wrapper")
}

func TestEscapesAreLoggedAfterAFailure(t *testing.T) {
	t.Parallel()
	s := newSite(t, "postgres")
	s.start(harness.Subscribe("event", func(context.Context, int) error { return nil }))
	escape := func(ctx context.Context) error {
		return errors.Join(s.bus.Publish(ctx, cap.NoTx, "event", 0), s.store.DB().WithContext(ctx).Delete(&item{}, "n = 0").Error)
	}
	logged := func(want int) {
		t.Helper()
		log := s.log.String()
		if strings.Count(log, "published with cap.NoTx") != want || strings.Count(log, "wrote through the plain pool") != want ||
			strings.Count(log, "mistakes_test.go:") != 2*want {
			t.Fatalf("want each warning %d times, with its caller:\n%s", want, log)
		}
	}
	s.handle("run", escape)
	s.expect("success", "")
	harness.Must(t, s.bus.JoinTx(t.Context(), func(ctx context.Context, _ cap.Tx) error { return escape(ctx) }))
	s.commits("intended", func(ctx context.Context) error { return escape(cap.ContextWithTx(ctx, cap.NoTx)) })
	s.commits("correct", func(ctx context.Context) error {
		return gormstore.Handle(func(ctx context.Context, tx *gorm.DB, _ int) error {
			return errors.Join(tx.Create(&item{1}).Error, s.gorm.WithContext(ctx).Create(&item{2}).Error, s.store.DB().WithContext(ctx).Find(&[]item{}).Error)
		})(ctx, 0)
	}, 1, 2)
	logged(0)

	s.commits("failure", escape)
	s.commits("second failure", escape)
	logged(1)
	_ = s.bus.JoinTx(t.Context(), func(ctx context.Context, _ cap.Tx) error { return errors.Join(escape(ctx), errPlanned) })
	logged(2)
	if notes := strings.Join(s.bus.Health(t.Context()).Notes, "\n"); strings.Contains(notes, "NoTx") {
		t.Errorf("Health lists them: %s", notes)
	}
}

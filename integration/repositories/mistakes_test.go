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
	"github.com/capbus/gocap/idempotency/gormtracker"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/subscribe"
)

const refusedCommit = "return nil to commit"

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
			harness.Subscribe("shared", commit, twice, subscribe.SharedTx(8), subscribe.Concurrency(1)),
			subscribe.ToBatch("batch", func(ctx context.Context, _ []int) error { return commit(ctx, 0) }, subscribe.Batch(3, time.Hour), twice),
			harness.Subscribe("statement", ending(func(tx *sql.Tx, _ int) error {
				_, err := tx.Exec("COMMIT")
				return err
			}), twice),
			harness.Subscribe("ignored", ending(func(tx *sql.Tx, _ int) error {
				_, _ = tx.Exec("ROLLBACK")
				return nil
			}), twice),
			harness.Subscribe("failing", ending(func(tx *sql.Tx, _ int) error { return errors.Join(tx.Commit(), errPlanned) }), twice),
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
		for _, topic := range []string{"sql", "gorm", "statement", "ignored", "failing"} {
			try(topic, 1, refusedCommit)
		}
		try("shared", 8, refusedCommit)
		try("batch", 3, refusedCommit)
		try("error", 1, "", 2)

		s.refused("JoinTx", s.bus.JoinTx(s.Context(), func(ctx context.Context, tx cap.Tx) error {
			harness.Must(s.T, insert(ctx, s.sql, 1))
			tx.(*gorm.DB).Commit()
			return nil
		}), refusedCommit)
		tracker := gormtracker.New(s.store.DB(), gormtracker.Config{})
		harness.Must(s.T, tracker.Migrate(s.Context()))
		for range 2 { // the second call shows that no key has stayed
			s.refused("Once", tracker.Once(s.Context(), "key", func(ctx context.Context) error {
				tx, _ := gormtracker.TxFromContext(ctx)
				harness.Must(s.T, tx.Create(&item{1}).Error)
				tx.Exec("COMMIT")
				return nil
			}), refusedCommit)
		}
		s.expect("JoinTx and Once", "")
	}, "sqlite", "postgres", "mariadb", "own sqlite", "own pgx", "own pq", "own mariadb", "own wrapper")
}

func TestWriteThroughThePlainPoolIsLoggedWithoutContextDB(t *testing.T) {
	t.Parallel()
	harness.EachKind(t, func(t *testing.T, kind string) {
		t.Helper()
		s := &site{T: t, kind: kind, store: storeOn(t, dialectorOf(t, kind, harness.NewDSN(t, kind)))}
		t.Cleanup(func() { harness.Must(t, s.store.Close()) })
		db := s.store.DB()
		harness.Must(t, db.Exec("CREATE TABLE items (n integer PRIMARY KEY)").Error)
		s.start()
		s.commits("correct", withTx(func(_ context.Context, tx *gorm.DB) error {
			return errors.Join(tx.Create(&item{1}).Error, tx.Session(&gorm.Session{PrepareStmt: true}).Create(&item{2}).Error)
		}), 1, 2)
		if log := s.log.String(); strings.Contains(log, "plain pool") {
			t.Errorf("a correct handler gets the warning:\n%s", log)
		}
		s.commits("deletes and inserts", func(ctx context.Context) error {
			return errors.Join(db.WithContext(ctx).Delete(&item{}, "n = 1").Error, db.WithContext(ctx).Create(&item{1}).Error)
		}, 1)
		if log := s.log.String(); !strings.Contains(log, "wrote through the plain pool") || !strings.Contains(log, "mistakes_test.go:") {
			t.Errorf("want the warning with its line:\n%s", log)
		}
	})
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

package repositories

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/stdlib"
	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/sqltx/tx/ahead"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

// This file tests the statements that postgres.Open sends together with the next one.

func postgresKinds() []string {
	if !testenv.IsFull() {
		return []string{"postgres"}
	}
	return []string{"postgres", "tapped prepared", "tapped describe_exec", "tapped exec pooled", "tapped simple_protocol pooled", "pgx", "own pq"}
}

func TestWhichStatementsAreSentTogether(t *testing.T) {
	t.Parallel()
	kinds := []string{"tapped exec"}
	if testenv.IsFull() {
		kinds = append(kinds, "tapped exec pooled")
	}
	eachSite(t, func(s *site) {
		write := func(ctx context.Context, n int) error { return s.gorm.WithContext(ctx).Create(&item{n}).Error }
		s.start(harness.Subscribe("hurried", write, subscribe.Timeout(ahead.BeginTimeout)))
		pooled := strings.HasSuffix(s.kind, "pooled")
		testwait.Eventually(s.T, "BEGIN is deferred unless there is a pooler", func() bool { // a slow handler's is sent alone
			s.commits("handler", func(ctx context.Context) error { return write(ctx, 1001) }, 1001)
			return s.tap.sentTogether("begin", "SAVEPOINT", "1001") != pooled
		})
		harness.Must(s.T, s.bus.InTx(s.Context(), func(ctx context.Context, _ cap.Tx) error { return write(ctx, 1002) }))
		harness.Must(s.T, s.store.DB().Transaction(func(tx *gorm.DB) error {
			return s.bus.JoinTx(cap.ContextWithTx(s.Context(), tx), func(ctx context.Context, _ cap.Tx) error { return write(ctx, 1003) })
		}))
		harness.Must(s.T, s.bus.Publish(s.Context(), cap.NoTx, "hurried", 1004))
		s.expect("writes", "", 1002, 1003, 1004)
		for _, n := range []string{"1002", "1003", "1004"} {
			if !s.tap.sentTogether("SAVEPOINT", n) || s.tap.sentTogether("begin", "SAVEPOINT", n) {
				s.Errorf("item %s must be sent with its savepoint, and without BEGIN", n)
			}
		}
		if !s.tap.sentTogether("status = 2", "commit") {
			s.Error("the success and COMMIT were sent separately")
		}
		pool, err := s.store.DB().DB()
		harness.Must(s.T, err)
		conn, err := pool.Conn(s.Context())
		harness.Must(s.T, err)
		harness.Must(s.T, errors.Join(conn.Raw(func(raw any) error { return raw.(*stdlib.Conn).Ping(s.Context()) }), conn.Close()))
	}, kinds...)
}

type refusedItem struct{ N int }

func (refusedItem) TableName() string          { return "items" }
func (refusedItem) AfterCreate(*gorm.DB) error { return errPlanned }

type unknownColumn struct{ N, Missing int }

func (unknownColumn) TableName() string { return "items" }

func TestEveryKindOfFailedCallIsUndoneAlone(t *testing.T) {
	t.Parallel()
	eachSite(t, func(s *site) {
		s.start()
		for name, fail := range map[string]func(db *gorm.DB) error{
			"constraint":     func(db *gorm.DB) error { return db.Create([]item{{8}, {9}, {9}}).Error },
			"after-hook":     func(db *gorm.DB) error { return db.Create(&refusedItem{9}).Error },
			"unknown column": func(db *gorm.DB) error { return db.Create(&unknownColumn{9, 9}).Error },
			"syntax":         func(db *gorm.DB) error { return db.Table("items").Where("n = = ?", 1).Update("n", 9).Error },
			"argument":       func(db *gorm.DB) error { return db.Table("items").Where("n = 1").Update("n", make(chan int)).Error },
		} {
			s.commits(name, func(ctx context.Context) error {
				db := s.gorm.WithContext(ctx)
				for n := 1; n <= 12; n++ { // beyond the savepoints that stay unreleased
					if fail(db) == nil {
						return errors.New("no error")
					}
					if r := db.Create(&item{n + 100}); r.Error != nil || r.RowsAffected != 1 {
						return fmt.Errorf("%d rows: %w", r.RowsAffected, r.Error)
					}
				}
				if r := db.Table("items").Where("n > ?", 102).Delete(nil); r.Error != nil || r.RowsAffected != 10 {
					return fmt.Errorf("deleted %d rows: %w", r.RowsAffected, r.Error)
				}
				return nil
			}, 101, 102)
		}
		harness.Must(s.T, s.gorm.Callback().Create().After("gorm:create").Before("gorm:commit_or_rollback_transaction").Register("audit", func(db *gorm.DB) {
			if i, ok := db.Statement.Dest.(*item); ok && i.N == 9 {
				_ = db.AddError(errPlanned)
			}
		}))
		s.commits("plugin", func(ctx context.Context) error {
			s.refused("plugin", s.gorm.WithContext(ctx).Create(&item{9}).Error, "planned")
			return s.gorm.WithContext(ctx).Create(&item{1}).Error
		}, 1)
	}, postgresKinds()...)
}

// The handler's message is finished elsewhere while it runs.
func TestWritesOfALostMessageAreNotCommitted(t *testing.T) {
	t.Parallel()
	eachSite(t, func(s *site) {
		s.start()
		var calls, afterCommit atomic.Int64
		s.handle("run", func(ctx context.Context) error {
			calls.Add(1)
			return errors.Join(s.gorm.WithContext(ctx).Create(&item{1}).Error, cap.AfterCommit(ctx, func(context.Context) { afterCommit.Add(1) }),
				s.store.DB().Exec("UPDATE cap_received SET status = ?, owner = NULL, due_at = NULL, expires_at = updated_at", int(storage.Succeeded)).Error)
		})
		testwait.Eventually(s.T, "the loss is logged", func() bool { return strings.Contains(s.log.String(), "not recorded") })
		s.expect("lost", "")
		if calls.Load() != 1 || afterCommit.Load() != 0 {
			s.Errorf("%d calls, %d of AfterCommit", calls.Load(), afterCommit.Load())
		}
		s.commits("next", func(ctx context.Context) error { return s.gorm.WithContext(ctx).Create(&item{2}).Error }, 2)
	}, postgresKinds()...)
}

// warm runs handlers until the store no longer asks for the role before the success.
func (s *site) warm() {
	for range 110 {
		s.handle("run", func(ctx context.Context) error { return s.gorm.WithContext(ctx).Exec("SELECT 1").Error })
	}
	s.expect("warm", "")
}

// wantNoAttempt disturbs the connection at BEGIN of a message's first call, which runs f.
func (s *site) wantNoAttempt(name string, disturb func(*tappedConn), f work) {
	s.Helper()
	var calls, attempt, afterCommit atomic.Int64
	s.tap.onBegin.Store(&disturb)
	s.handle("serializable", func(ctx context.Context) error {
		info, _ := cap.InfoFromContext(ctx)
		attempt.Store(int64(info.Attempt))
		if calls.Add(1) > 1 {
			return nil
		}
		_, err := storage.TxFromContext(ctx)
		return errors.Join(err, cap.AfterCommit(ctx, func(context.Context) { afterCommit.Add(1) }), f(ctx))
	})
	testwait.Eventually(s.T, name+": the handler is repeated", func() bool {
		s.bus.Wake()
		return calls.Load() > 1
	})
	s.expect(name, "")
	if attempt.Load() != 1 || afterCommit.Load() != 0 {
		s.Errorf("%s: attempt %d, %d calls of AfterCommit", name, attempt.Load(), afterCommit.Load())
	}
}

func TestDeadConnectionAtBeginCostsNoAttempt(t *testing.T) {
	t.Parallel()
	eachSite(t, func(s *site) {
		s.start()
		handlers := map[string]work{
			"error returned":  func(ctx context.Context) error { return insert(ctx, s.sql, 1) },
			"error flattened": func(ctx context.Context) error { return errors.New(fmt.Sprint("insert: ", insert(ctx, s.sql, 1))) },
			"error ignored": func(ctx context.Context) error {
				s.gorm.WithContext(ctx).Create(&item{1})
				return nil
			},
		}
		if s.kind != "tapped pgx" { // pgxstore sends no BEGIN for a rollback, and a success together with COMMIT
			s.warm()
			handlers["no statement"] = func(context.Context) error { return nil }
			handlers["failure before a statement"] = func(context.Context) error { return errPlanned }
		}
		for name, f := range handlers {
			s.wantNoAttempt(name, func(c *tappedConn) { _ = c.Close() }, f)
		}
	}, "tapped cache_statement", "tapped pgx")
}

// hidingStore wraps its transactions, and so hides their optional interfaces.
type hidingStore struct{ storage.Storage }

func (w hidingStore) Unwrap() storage.Storage { return w.Storage }

func (w hidingStore) Begin(ctx context.Context) (storage.Tx, error) {
	tx, err := w.Storage.Begin(ctx)
	return struct{ storage.Tx }{tx}, err
}

func TestDeadConnectionAtBeginCostsNoAttemptBehindAWrapper(t *testing.T) {
	t.Parallel()
	eachSite(t, func(s *site) {
		run := func(ctx context.Context, _ int) error { return (*s.work.Load())(ctx) }
		s.bus = harness.StartBus(s.T, hidingStore{s.store}, memqueue.New(memqueue.Config{}), harness.WithSubscriptions(
			harness.Subscribe("serializable", run, subscribe.FailedRetryCount(2), subscribe.Isolation(sql.LevelSerializable))))
		s.wantNoAttempt("wrapped", func(c *tappedConn) { _ = c.Close() }, func(ctx context.Context) error { return insert(ctx, s.sql, 1) })
	}, "tapped cache_statement")
}

func TestSilenceAtBeginCostsNoAttemptDespiteAShortDeadline(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	for _, text := range []string{"INSERT INTO items VALUES (1)", "SELECT n FROM items"} { // a read outlives its context
		eachSite(t, func(s *site) {
			s.start()
			s.wantNoAttempt(text, func(c *tappedConn) { c.silent.Store(true) }, func(ctx context.Context) error {
				ctx, cancel := context.WithTimeout(ctx, 200*time.Millisecond)
				defer cancel()
				return s.gorm.WithContext(ctx).Exec(text).Error
			})
		}, "tapped cache_statement")
	}
}

// Every BEGIN is slow here, so the message would be repeated forever if each failure were excused.
func TestSlowBeginExcusesOnlyTheFirstFailure(t *testing.T) {
	t.Parallel()
	for stall, format := range map[time.Duration]string{200 * time.Millisecond: "late: %w", time.Second: "late: %v"} {
		eachSite(t, func(s *site) {
			s.start()
			delay := func(c *tappedConn) { c.stall.Store(int64(stall)) }
			s.tap.onBegin.Store(&delay)
			var calls atomic.Int64
			handler := gormstore.Handle(func(ctx context.Context, _ *gorm.DB, _ int) error {
				defer calls.Add(1)
				defer s.tap.onBegin.Store(&delay)
				ctx, cancel := context.WithTimeout(ctx, stall/2)
				defer cancel()
				err := s.gorm.WithContext(ctx).Exec("INSERT INTO items SELECT 1 FROM pg_sleep(60)").Error
				return fmt.Errorf(format, errors.Join(ctx.Err(), err))
			})
			s.handle("serializable", func(ctx context.Context) error { return handler(ctx, 0) })
			testwait.Eventually(s.T, "the handler is repeated", func() bool {
				s.bus.Wake()
				return calls.Load() > 1
			})
			s.expect(format, "late")
			if calls.Load() != 3 {
				s.Errorf("%d calls after a stall of %s, want one uncounted call and two attempts", calls.Load(), stall)
			}
		}, "tapped cache_statement")
	}
}

// Otherwise these messages would be repeated forever.
func TestFirstStatementThatEndsItsConnectionCostsAnAttempt(t *testing.T) {
	t.Parallel()
	eachSite(t, func(s *site) {
		s.start()
		s.fails("killed", "terminating", func(ctx context.Context) error {
			return errors.New(fmt.Sprint("kill: ", s.gorm.WithContext(ctx).Exec("SELECT pg_terminate_backend(pg_backend_pid()), pg_sleep(60)").Error))
		})
		for _, limit := range []time.Duration{100 * time.Microsecond, time.Millisecond, 50 * time.Millisecond} {
			s.fails("timed out", "planned", func(ctx context.Context) error {
				ctx, cancel := context.WithTimeout(ctx, limit)
				defer cancel()
				return errors.Join(errPlanned, s.gorm.WithContext(ctx).Exec("INSERT INTO items SELECT 1 FROM pg_sleep(60)").Error)
			})
		}
	}, "postgres", "pgx")
}

// AfterCommit runs if the outcome of a commit is unknown, which it is not after the server has refused the success.
func TestRefusedSuccessRunsNoAfterCommit(t *testing.T) {
	t.Parallel()
	eachSite(t, func(s *site) {
		s.start()
		var afterCommit atomic.Int64
		s.warm()
		for name, spoil := range map[string]work{
			"read-only": func(ctx context.Context) error {
				return s.gorm.WithContext(ctx).Exec("SET TRANSACTION READ ONLY").Error
			},
			"killed": func(ctx context.Context) error {
				pid, err := sqlStatements{s.sql}.number(ctx, "SELECT pg_backend_pid()")
				return errors.Join(err, s.store.DB().Exec("SELECT pg_terminate_backend(?, 60000)", pid).Error)
			},
		} {
			s.fails(name, "commit of the handler's transaction", func(ctx context.Context) error {
				return errors.Join(insert(ctx, s.sql, 1), cap.AfterCommit(ctx, func(context.Context) { afterCommit.Add(1) }), spoil(ctx))
			})
		}
		if afterCommit.Load() != 0 {
			s.Errorf("%d calls of AfterCommit", afterCommit.Load())
		}
	}, "postgres")
}

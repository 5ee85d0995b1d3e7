package repositories

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/pgxstore"
	"github.com/capbus/gocap/storage/postgres"
	"github.com/capbus/gocap/subscribe"
)

// This file tests the statements that postgres.Open and pgxstore send together with the next one.

func postgresKinds() []string {
	if !testenv.IsFull() {
		return []string{"postgres", "tapped pgx"}
	}
	return []string{
		"postgres", "tapped prepared", "tapped describe_exec", "pgx", "own pq",
		"tapped pgx", "tapped pgx pgbouncer", "tapped pgx pgpool",
		"tapped exec pgbouncer", "tapped exec pgbouncer pipelined", "tapped simple_protocol pgbouncer pipelined",
		"tapped cache_statement pgpool", "tapped exec pgpool", "tapped simple_protocol pgpool",
	}
}

func TestWhichStatementsAreSentTogether(t *testing.T) {
	t.Parallel()
	type deferred struct{ begin, others bool }
	kinds := map[string]deferred{
		"tapped exec":                     {begin: true, others: true},
		"tapped exec pipelined":           {begin: true, others: true},
		"tapped exec unpipelined":         {},
		"tapped exec pgbouncer":           {},
		"tapped exec pgbouncer pipelined": {others: true},
		"tapped exec pgpool":              {begin: true, others: true},
	}
	eachSite(t, func(s *site) {
		want := kinds[s.kind]
		write := func(ctx context.Context, n int) error { return s.gorm.WithContext(ctx).Create(&item{n}).Error }
		s.start(harness.Subscribe("limited", write, subscribe.Timeout(10*time.Second)))
		testwait.Eventually(s.T, "BEGIN is deferred as configured", func() bool { // a slow handler's is sent alone
			harness.Must(s.T, s.bus.Publish(s.Context(), cap.NoTx, "limited", 1001))
			s.expect("handler", "", 1001)
			return s.tap.sentTogether("begin", "SAVEPOINT", "1001") == want.begin
		})
		harness.Must(s.T, s.bus.InTx(s.Context(), func(ctx context.Context, _ cap.Tx) error { return write(ctx, 1002) }))
		harness.Must(s.T, s.store.DB().Transaction(func(tx *gorm.DB) error {
			return s.bus.JoinTx(cap.ContextWithTx(s.Context(), tx), func(ctx context.Context, _ cap.Tx) error { return write(ctx, 1003) })
		}))
		s.expect("writes", "", 1002, 1003)
		for _, n := range []string{"1002", "1003"} {
			if s.tap.sentTogether("SAVEPOINT", n) != want.others || s.tap.sentTogether("begin", "SAVEPOINT", n) {
				s.Errorf("item %s must be sent without BEGIN; with its savepoint: %t", n, want.others)
			}
		}
		if got := s.tap.sentTogether("status = 2", "commit"); got != want.others {
			s.Errorf("the success and COMMIT were sent together: %t", got)
		}
		pool, err := s.store.DB().DB()
		harness.Must(s.T, err)
		conn, err := pool.Conn(s.Context())
		harness.Must(s.T, err)
		harness.Must(s.T, errors.Join(conn.Raw(func(raw any) error { return raw.(*stdlib.Conn).Ping(s.Context()) }), conn.Close()))
	}, slices.Sorted(maps.Keys(kinds))...)
}

// These transactions run on the connections of a pool with pgxstore.Configure, but pgxstore has not begun them.
func TestSQLTxOnAConfiguredPoolDefersNothing(t *testing.T) {
	t.Parallel()
	for name, open := range map[string]func(*testing.T, *pgxpool.Pool) *gormstore.Store{
		"PipeliningOff": func(_ *testing.T, pool *pgxpool.Pool) *gormstore.Store {
			return pgxstore.New(pool, pgxstore.Config{PipeliningOff: true})
		},
		"OpenDB": func(t *testing.T, pool *pgxpool.Pool) *gormstore.Store {
			t.Helper()
			db := stdlib.OpenDBFromPool(pool)
			t.Cleanup(func() { harness.Must(t, db.Close()) })
			db.SetMaxOpenConns(int(pool.Config().MaxConns))
			store, err := postgres.OpenDB(db, gormstore.Config{})
			harness.Must(t, err)
			return store
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := &site{T: t, tap: wiretap{t: t}}
			s.store = open(t, newTappedPool(t, harness.NewPostgres(t), &s.tap, pgxstore.Configure))
			s.prepare()
			s.start()
			write := func(ctx context.Context, n int) error { return s.gorm.WithContext(ctx).Create(&item{n}).Error }
			s.commits("handler", func(ctx context.Context) error { return write(ctx, 1) }, 1)
			harness.Must(t, s.store.DB().Transaction(func(tx *gorm.DB) error {
				return s.bus.JoinTx(cap.ContextWithTx(s.Context(), tx), func(ctx context.Context, _ cap.Tx) error { return write(ctx, 2) })
			}))
			s.expect("joined", "", 2)
			if !s.tap.sentTogether("SAVEPOINT") || s.tap.sentTogether("SAVEPOINT", "\x00S\x00\x00\x00\x04") { // a Sync ends the INSERT
				t.Error("each savepoint must be sent alone")
			}
		})
	}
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

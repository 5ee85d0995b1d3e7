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

	"github.com/jackc/pgx/v5"
	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/idempotency/memtracker"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/pgxstore"
)

// These tests concern the transaction that application code gets from gocap.

func gormKinds() []string {
	return append(harness.Kinds(), "own sqlite", "own pgx", "own pq", "own mariadb", "own wrapper")
}

func withTx(f func(ctx context.Context, tx *gorm.DB) error) work {
	handler := gormstore.Handle(func(ctx context.Context, tx *gorm.DB, _ int) error { return f(ctx, tx) })
	return func(ctx context.Context) error { return handler(ctx, 0) }
}

func withSQLTx(f func(ctx context.Context, tx *sql.Tx) error) work {
	handler := gormstore.SQLHandle(func(ctx context.Context, tx *sql.Tx, _ int) error { return f(ctx, tx) })
	return func(ctx context.Context) error { return handler(ctx, 0) }
}

func TestGivenTransactionBehavesLikeTheDrivers(t *testing.T) {
	t.Parallel()
	eachSite(t, func(s *site) {
		s.start()
		prepared, err := s.sql.PrepareContext(s.Context(), "INSERT INTO items VALUES (1)")
		harness.Must(s.T, err)
		defer func() { harness.Must(s.T, prepared.Close()) }()
		s.commits("a statement of ContextSQLDB", withSQLTx(func(ctx context.Context, tx *sql.Tx) error {
			_, err := tx.StmtContext(ctx, prepared).ExecContext(ctx) //nolint:sqlclosecheck // the transaction closes it
			return err
		}), 1)
		s.commits("a statement that stays open", withSQLTx(func(ctx context.Context, tx *sql.Tx) error {
			stmt, err := tx.PrepareContext(ctx, "INSERT INTO items VALUES (2)") //nolint:sqlclosecheck // the transaction closes it
			if err == nil {
				_, err = stmt.ExecContext(ctx)
			}
			return err
		}), 2)
		s.commits("an empty result that stays open", withSQLTx(func(ctx context.Context, tx *sql.Tx) error {
			_, err := tx.QueryContext(ctx, "SELECT n FROM items") //nolint:sqlclosecheck,rowserrcheck // drivers tolerate that
			return errors.Join(err, insert(ctx, tx, 3))
		}), 3)
		s.commits("a nested transaction that fails", withTx(func(_ context.Context, tx *gorm.DB) error {
			s.refused("the duplicate", tx.Transaction(func(tx *gorm.DB) error { return errors.Join(creating(1)(tx), creating(1)(tx)) }), "")
			return creating(2)(tx)
		}), 2)

		caching := &gorm.Session{PrepareStmt: true}
		harness.Must(s.T, creating(1)(s.store.DB().Session(caching)))
		s.commits("gorm's cache of statements", withTx(func(_ context.Context, tx *gorm.DB) error { return creating(2)(tx.Session(caching)) }), 1, 2)

		s.sql.SetMaxOpenConns(1)
		s.commits("a limit on ContextSQLDB", withTx(func(ctx context.Context, tx *gorm.DB) error {
			return errors.Join(creating(1)(tx), insert(ctx, s.sql, 2))
		}), 1, 2)
		s.sql.SetMaxOpenConns(0)
		harness.Must(s.T, s.sql.Close())
		s.commits("a closed ContextSQLDB", withTx(func(_ context.Context, tx *gorm.DB) error { return creating(1)(tx) }), 1)
	}, gormKinds()...)
}

func TestStatementWhileRowsAreOpen(t *testing.T) {
	t.Parallel()
	eachSite(t, func(s *site) {
		s.start()
		s.handle("run", withSQLTx(func(ctx context.Context, tx *sql.Tx) error {
			harness.Must(s.T, insert(ctx, tx, 1))
			rows, err := tx.QueryContext(ctx, "SELECT n FROM items")
			harness.Must(s.T, err)
			defer rows.Close()
			if err := insert(ctx, tx, 2); s.is("sqlite") {
				harness.Must(s.T, err)
			} else {
				s.refused("a write", err, "still open")
			}
			return errors.Join(rows.Err(), rows.Close(), insert(ctx, tx, 3))
		}))
		if s.is("sqlite") {
			s.expect("the handler", "", 1, 2, 3)
		} else {
			s.expect("the handler", "", 1, 3)
		}
		harness.Must(s.T, s.bus.JoinTx(s.Context(), func(ctx context.Context, tx cap.Tx) error {
			harness.Must(s.T, insert(ctx, poolOf(tx), 1))
			_, err := poolOf(tx).QueryContext(ctx, "SELECT n FROM items") //nolint:sqlclosecheck,rowserrcheck // the commit closes them
			return err
		}))
		s.expect("JoinTx", "", 1)
	}, gormKinds()...)
}

func TestProcedureThatCommitsFailsItsMessageAtOnce(t *testing.T) {
	t.Parallel()
	for _, readsRowCount := range []bool{false, true} {
		t.Run(fmt.Sprint("a procedure reads ROW_COUNT: ", readsRowCount), func(t *testing.T) {
			t.Parallel()
			eachSite(t, func(s *site) {
				bodies := []string{"COMMIT", "START TRANSACTION", "BEGIN COMMIT; SIGNAL SQLSTATE '45000'; END", "BEGIN SELECT 1; COMMIT; END"}
				for i, body := range bodies {
					harness.Must(s.T, s.gorm.Exec(fmt.Sprintf("CREATE PROCEDURE commits%d() %s", i, body)).Error)
				}
				harness.Must(s.T, s.gorm.Exec("CREATE PROCEDURE harmless() INSERT INTO items VALUES (2)").Error)
				if readsRowCount {
					harness.Must(s.T, s.gorm.Exec("CREATE PROCEDURE audit() SET @n = ROW_COUNT()").Error)
				}
				s.start()
				for way, on := range map[string]func(func(*gorm.DB) error) work{
					"Handle": func(f func(*gorm.DB) error) work {
						return withTx(func(_ context.Context, tx *gorm.DB) error { return f(tx) })
					},
					"ContextDB": func(f func(*gorm.DB) error) work {
						return func(ctx context.Context) error { return f(s.gorm.WithContext(ctx)) }
					},
				} {
					s.commits(way, on(func(db *gorm.DB) error {
						return errors.Join(creating(1)(db), db.Exec("CALL harmless()").Error, db.Transaction(creating(3)))
					}), 1, 2, 3)
					for i, body := range bodies {
						var calls atomic.Int64
						s.handle("run", failingOnce(on(func(db *gorm.DB) error {
							harness.Must(s.T, creating(int(calls.Add(1)))(db))
							_ = db.Raw(fmt.Sprintf("CALL commits%d()", i)).Scan(new(int)).Error
							return nil
						})))
						s.expect(way+": "+body, "may be committed", 1)
					}
				}
			}, "mariadb", "own mariadb")
		})
	}
}

func TestJoinTxRefusesDDLOnMySQL(t *testing.T) {
	t.Parallel()
	eachSite(t, func(s *site) {
		s.start()
		s.refused("JoinTx", s.bus.JoinTx(s.Context(), func(ctx context.Context, tx cap.Tx) error {
			db := tx.(*gorm.DB)
			harness.Must(s.T, errors.Join(creating(1)(db), s.bus.Publish(ctx, tx, "insert", 9), db.Exec("CREATE TEMPORARY TABLE scratch (n int PRIMARY KEY)").Error))
			return db.Exec("CREATE TABLE tenant1 (n int PRIMARY KEY)").Error
		}), "outside the transaction")
		s.expect("JoinTx", "")
		if s.gorm.Migrator().HasTable("tenant1") {
			s.Error("the statement was sent")
		}
	}, "mariadb", "own mariadb")
}

func TestCancelIsUndoneWithItsHandler(t *testing.T) {
	t.Parallel()
	eachSite(t, func(s *site) {
		s.start()
		id := cap.NewID()
		harness.Must(s.T, s.bus.Publish(s.Context(), cap.NoTx, "insert", 9, cap.WithID(id), cap.WithDelay(time.Hour)))
		s.commits("the handler", func(ctx context.Context) error { return errors.Join(s.bus.Cancel(ctx, id), insert(ctx, s.sql, 1)) }, 1)
		s.refused("a second Cancel", s.bus.Cancel(s.Context(), id), id)
	})
}

func TestEarlierTransactionIsRefusedInsideOnce(t *testing.T) {
	t.Parallel()
	eachSite(t, func(s *site) {
		s.start()
		tracker := memtracker.New(memtracker.Config{})
		// once calls write inside a tracker's Once, and read before it.
		once := func(ctx context.Context, read, write func() error) error {
			return tracker.Once(ctx, "key", func(context.Context) error { return errors.Join(read(), write()) })
		}
		handler := withTx(func(ctx context.Context, tx *gorm.DB) error {
			return once(ctx, func() error { return tx.Find(&[]item{}).Error }, func() error { return creating(1)(tx) })
		})
		if s.pgx != nil {
			native := pgxstore.Handle(func(ctx context.Context, tx pgx.Tx, _ int) error {
				exec := func(query string) func() error {
					return func() error {
						_, err := tx.Exec(ctx, query)
						return err
					}
				}
				return once(ctx, exec("SELECT 1"), exec("INSERT INTO items VALUES (1)"))
			})
			handler = func(ctx context.Context) error { return native(ctx, 0) }
		}
		s.fails("an earlier tx", "Config.Tx", failingOnce(handler))
		s.fails("an earlier context", "Config.Tx", failingOnce(func(ctx context.Context) error {
			return once(ctx, func() error { return nil }, func() error { return insert(ctx, s.sql, 1) })
		}))
		s.commits("another goroutine, and writes around it", func(ctx context.Context) error {
			harness.Must(s.T, insert(ctx, s.sql, 1))
			err := memtracker.New(memtracker.Config{}).Once(ctx, "key", func(context.Context) error {
				return together(1, func(int) error { return insert(ctx, s.sql, 2) })
			})
			return errors.Join(err, insert(ctx, s.sql, 3))
		}, 1, 2, 3)
		if kept, err := tracker.HasProcessed(s.Context(), "key"); kept || err != nil {
			s.Errorf("the key is kept: %t, %v", kept, err)
		}
	})
}

func TestRollbackAfterAnotherGoroutineHasReadFailsTheAttempt(t *testing.T) {
	t.Parallel()
	eachSite(t, func(s *site) {
		s.start()
		// pay lets a sibling goroutine read while its transaction is idle, and then ends that.
		pay := func(end func(*sql.Tx) error) work {
			return func(ctx context.Context) error {
				written, read := make(chan struct{}), make(chan struct{})
				return together(2, func(n int) error {
					if n == 2 {
						defer close(read)
						<-written
						return s.sql.QueryRowContext(ctx, "SELECT n FROM items").Scan(new(int))
					}
					return s.inTx(func(ctx context.Context, tx *sql.Tx) error {
						err := insert(ctx, tx, 1)
						close(written)
						<-read
						return errors.Join(err, end(tx))
					})(ctx)
				})
			}
		}
		join := func(f work) error {
			return s.bus.JoinTx(s.Context(), func(ctx context.Context, _ cap.Tx) error {
				_ = f(ctx)
				_ = insert(ctx, s.sql, 2)
				return nil
			})
		}
		s.refused("a rollback", join(pay((*sql.Tx).Rollback)), "had read its tables")
		s.expect("a rollback", "")
		harness.Must(s.T, join(pay((*sql.Tx).Commit)))
		s.expect("a commit", "", 1, 2)
	}, "postgres", "own mariadb")
}

// On MySQL, gorm's default transaction has no savepoint until a call has failed after its write.
func TestPluginThatFailsAfterAWriteLeavesNoRow(t *testing.T) {
	t.Parallel()
	eachSite(t, func(s *site) {
		harness.Must(s.T, s.store.DB().Callback().Create().Before("gorm:commit_or_rollback_transaction").Register("audit", func(db *gorm.DB) {
			if created, ok := db.Statement.Dest.(*item); ok && created.N == 1 {
				_ = db.AddError(errPlanned)
			}
		}))
		s.start()
		for _, wantCalls := range []int64{2, 1} {
			var calls atomic.Int64
			s.handle("run", func(ctx context.Context) error {
				calls.Add(1)
				if info, _ := cap.InfoFromContext(ctx); info.Attempt > 1 {
					return errors.New("the repeat has counted as an attempt")
				}
				db := s.gorm.WithContext(ctx)
				harness.Must(s.T, creating(2)(db))
				s.refused("a duplicate", creating(2)(db), "1062")
				s.refused("the plugin", creating(1)(db), errPlanned.Error())
				return nil
			})
			s.expect("the handler", "", 2)
			if calls.Load() != wantCalls {
				s.Errorf("%d calls, want %d", calls.Load(), wantCalls)
			}
		}
	}, "mariadb", "own mariadb")
}

// The success is sent in one text with COMMIT, which must not run if the success fails.
func TestJoinedSuccessAndCommit(t *testing.T) {
	t.Parallel()
	eachSite(t, func(s *site) {
		harness.Must(s.T, s.gorm.Exec("CREATE TABLE late (n integer UNIQUE DEFERRABLE INITIALLY DEFERRED)").Error)
		s.start()
		after := func(statement string) work {
			return func(ctx context.Context) error {
				harness.Must(s.T, creating(1)(s.gorm.WithContext(ctx)))
				_, _ = s.sql.ExecContext(ctx, statement)
				return nil
			}
		}
		s.fails("an ignored error", "division by zero", after("SELECT 1/0"))
		s.fails("a deferred constraint", "late_n_key", after("INSERT INTO late VALUES (1), (1)"))
		s.fails("COMMIT", "would begin or end", func(ctx context.Context) error {
			return errors.Join(insert(ctx, s.sql, 1), s.gorm.WithContext(ctx).Exec("PREPARE TRANSACTION 'x'").Error)
		})
		var calls atomic.Int64
		s.handle("run", func(ctx context.Context) error {
			n := int(calls.Add(1))
			if n == 1 { // as if another instance had taken the message over
				harness.Must(s.T, s.gorm.WithContext(ctx).Exec("UPDATE cap_received SET owner = NULL").Error)
			}
			return insert(ctx, s.sql, n)
		})
		testwait.Eventually(s.T, "the lost message is logged", func() bool { return strings.Contains(s.log.String(), "outcome not recorded") })
		if n := harness.Int(s.T, s.gorm, "SELECT count(*) FROM items WHERE n = 1"); n != 0 {
			s.Error("the write of the lost message is committed")
		}
	}, "own pgx", "own pq", "own pgx pgbouncer", "own pgx pgpool")
}

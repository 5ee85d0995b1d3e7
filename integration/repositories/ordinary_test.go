package repositories

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"gorm.io/gorm"
	"gorm.io/gorm/schema"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/idempotency/gormtracker"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/pgxstore"
	"github.com/capbus/gocap/storage/pgxtx"
	"github.com/capbus/gocap/subscribe"
)

func (s *site) logged(words string, want int) {
	s.Helper()
	if log := s.log.String(); strings.Count(log, words) != want {
		s.Errorf("want %q %d times in the log:\n%s", words, want, log)
	}
}

const begunWithoutContext = "begun without the context"

func TestWriteInATransactionWithoutTheContextIsRefused(t *testing.T) {
	t.Parallel()
	eachPool(t, func(s *site, following, _ pool) {
		tracker := gormtracker.New(s.gorm, gormtracker.Config{})
		harness.Must(s.T, tracker.Migrate(s.Context()))
		s.start()
		separate := func(name string, begin context.Context, use func(ctx context.Context, tx transaction) error, items ...int) {
			s.handle("run", func(ctx context.Context) error { //nolint:contextcheck // begin is only for the transaction
				tx, err := following.begin(begin)
				if err != nil {
					return err
				}
				return errors.Join(use(ctx, tx), tx.commit(ctx))
			})
			s.expect(name, "", items...)
		}
		write := func(ctx context.Context, tx transaction) error { return tx.exec(ctx, "INSERT INTO items VALUES (1)") }
		separate("intended", cap.ContextWithTx(s.Context(), cap.NoTx), write, 1)
		separate("as the context's", s.Context(), func(ctx context.Context, tx transaction) error {
			return write(cap.ContextWithTx(ctx, tx.value()), tx)
		}, 1)
		separate("read", s.Context(), func(ctx context.Context, tx transaction) error {
			_, err := tx.number(ctx, "SELECT 1")
			return err
		})
		s.commits("tracker", func(ctx context.Context) error {
			return tracker.Once(ctx, "key", func(context.Context) error { return nil })
		})
		s.commits("read only", func(ctx context.Context) error {
			tx, err := s.sql.BeginTx(s.Context(), &sql.TxOptions{ReadOnly: true}) //nolint:contextcheck // that is the case
			if err != nil {
				return err
			}
			var n int
			return errors.Join(tx.QueryRowContext(ctx, "SELECT sign(1)").Scan(&n), tx.Commit())
		})

		var calls atomic.Int64
		s.fails("ignored", begunWithoutContext, func(ctx context.Context) error {
			calls.Add(1)
			tx, err := following.begin(s.Context()) //nolint:contextcheck // that is the mistake
			if err != nil {
				return err
			}
			_ = write(ctx, tx)
			return tx.commit(ctx)
		})
		if n := calls.Load(); n != 1 {
			s.Errorf("the handler was called %d times", n)
		}
		save := func(ctx context.Context) error {
			return s.gorm.Transaction(func(tx *gorm.DB) error { return tx.WithContext(ctx).Create(&item{1}).Error })
		}
		s.fails("gorm", "ordinary_test.go:", save)

		committed := make(chan context.Context, 1)
		s.handle("run", func(ctx context.Context) error {
			committed <- context.WithoutCancel(ctx)
			return cap.AfterCommit(ctx, func(ctx context.Context) { committed <- ctx })
		})
		outlived := <-committed
		<-committed
		harness.Must(s.T, save(outlived))
		s.expect("after the commit", "", 1)
	})
}

func TestSnoozeAfterAWriteIsLogged(t *testing.T) {
	t.Parallel()
	eachSite(t, func(s *site) {
		snoozing := func(before work) func(context.Context, int) error {
			var calls atomic.Int64
			return func(ctx context.Context, _ int) error {
				if calls.Add(1) > 3 {
					return nil
				}
				return errors.Join(before(ctx), subscribe.Snooze(0))
			}
		}
		write := func(ctx context.Context) error { return insert(ctx, s.sql, 1) }
		batch := snoozing(write)
		s.start(
			harness.Subscribe("reads", snoozing(func(ctx context.Context) error { return s.gorm.WithContext(ctx).Find(&[]item{}).Error })),
			harness.Subscribe("keeps", snoozing(func(ctx context.Context) error {
				return s.gorm.WithContext(cap.ContextWithTx(ctx, cap.NoTx)).Delete(&item{}, "n = 0").Error
			})),
			harness.Subscribe("writes", snoozing(write)),
			harness.Subscribe("shared", snoozing(write), subscribe.SharedTx(4)),
			subscribe.ToBatch("batch", func(ctx context.Context, _ []int) error { return batch(ctx, 0) }, subscribe.Batch(4, time.Millisecond)),
			harness.Subscribe("handle", snoozing(func(ctx context.Context) error {
				return gormstore.Handle(func(_ context.Context, tx *gorm.DB, _ int) error { return tx.Create(&item{1}).Error })(ctx, 0)
			})))
		for i, topic := range []string{"reads", "keeps", "writes", "shared", "batch", "handle"} {
			s.publish("", topic, 0)
			s.expect(topic, "")
			s.logged("then returned Snooze", max(0, i-1))
		}
		s.logged("cap.NoTx", 4)
	}, harness.Kinds()...)
}

func TestTextOfStatements(t *testing.T) {
	t.Parallel()
	eachPool(t, func(s *site, following, _ pool) {
		s.start()
		s.commits("built-in function beside a publish", func(ctx context.Context) error {
			tx, err := following.begin(ctx)
			if err != nil {
				return err
			}
			n, err := tx.number(ctx, "SELECT abs(-1)")
			return errors.Join(err, cap.Publish(ctx, nil, "insert", n), tx.rollback(ctx))
		}, 1)
		s.fails("COMMIT in a longer text", "would begin or end", func(ctx context.Context) error {
			return following.exec(ctx, "INSERT INTO items VALUES (1); COMMIT")
		})
		query := map[string]string{
			"postgres": `DO $$ BEGIN INSERT INTO items SELECT 1 WHERE E'\'; COMMIT' <> ''; END $$`,
			"mysql":    `INSERT INTO items SELECT 1 WHERE '\'; COMMIT' <> ''`,
			"sqlite":   "CREATE TRIGGER two AFTER INSERT ON items BEGIN SELECT 1; END; INSERT INTO items VALUES (1)",
		}[s.gorm.Name()]
		s.commits("quoted text and bodies", func(ctx context.Context) error { return following.exec(ctx, query) }, 1)
	})
}

// The release of a savepoint can be left to the commit, but not if it has a setting to undo.
func TestReadOnlyModeEndsWithARepositorysTransaction(t *testing.T) {
	t.Parallel()
	eachPool(t, func(s *site, following, _ pool) {
		s.start()
		s.commits("write after a read-only transaction", func(ctx context.Context) error {
			tx, err := following.begin(ctx)
			if err != nil {
				return err
			}
			return errors.Join(tx.exec(ctx, "SET TRANSACTION READ ONLY"), tx.commit(ctx), following.exec(ctx, "INSERT INTO items VALUES (1)"))
		}, 1)
	}, "postgres")
}

// valuer is a driver.Valuer that calls a function.
type valuer func() (driver.Value, error)

func (v valuer) Value() (driver.Value, error) { return v() }

// next is a gorm serializer that stores the number after the greatest item.
type next struct{ db *gorm.DB }

func (*next) Scan(context.Context, *schema.Field, reflect.Value, any) error { return nil }

func (n *next) Value(ctx context.Context, _ *schema.Field, _ reflect.Value, _ any) (any, error) {
	var number int64
	err := n.db.WithContext(ctx).Raw("SELECT coalesce(max(n), 0) + 1 FROM items").Scan(&number).Error
	return number, err
}

type numbered struct {
	N *next `gorm:"type:integer"`
}

func TestArgumentsThatRunCode(t *testing.T) {
	t.Parallel()
	eachPool(t, func(s *site, following, _ pool) {
		s.start()
		echo := "SELECT ?"
		if s.is("postgres") {
			echo = "SELECT $1::int"
		}
		s.commits("serializer", func(ctx context.Context) error {
			db := s.gorm.WithContext(ctx).Table("items").Session(&gorm.Session{})
			return errors.Join(db.Create(&numbered{&next{s.gorm}}).Error, db.Create(&numbered{&next{s.gorm}}).Error)
		}, 1, 2)
		s.commits("Valuer with a query", func(ctx context.Context) error {
			n, err := following.number(ctx, echo, valuer(func() (driver.Value, error) {
				n, err := following.number(ctx, "SELECT 7")
				return int64(n), err
			}))
			return errors.Join(err, insert(ctx, s.sql, n))
		}, 7)
		panics := valuer(func() (driver.Value, error) { panic("no value") })
		s.fails("panic", "no value", func(ctx context.Context) error {
			err := insert(ctx, s.sql, 1)
			_, _ = following.number(ctx, echo, panics)
			return err
		})
		s.fails("panic in a repository's transaction", "no value", func(ctx context.Context) error {
			tx, err := following.begin(ctx)
			if err != nil {
				return err
			}
			_, err = tx.number(ctx, echo, panics)
			return errors.Join(err, tx.rollback(ctx))
		})
	})
}

func TestWriteThroughThePgxPoolIsLogged(t *testing.T) {
	t.Parallel()
	cfg, err := pgxpool.ParseConfig(harness.NewPostgres(t))
	harness.Must(t, err)
	cfg.ConnConfig.Tracer = pgxtx.Tracer{}
	plain, err := pgxpool.NewWithConfig(t.Context(), cfg)
	harness.Must(t, err)
	t.Cleanup(plain.Close)
	s := &site{T: t, store: pgxstore.New(plain, pgxstore.Config{})}
	t.Cleanup(func() { harness.Must(t, s.store.Close()) })
	s.sql = s.store.ContextSQLDB()
	harness.Must(t, s.store.DB().Exec("CREATE TABLE items (n integer PRIMARY KEY)").Error)
	s.start(harness.Subscribe("event", func(context.Context, int) error { return nil }))
	const warning, remove = "wrote through a *pgxpool.Pool", "DELETE FROM items WHERE n = 0"
	bypass := func(ctx context.Context) error {
		_, err := plain.Exec(ctx, remove)
		return errors.Join(err, pgx.BeginFunc(ctx, plain, func(tx pgx.Tx) error {
			return tx.QueryRow(ctx, "UPDATE cap_received SET retries = retries WHERE false RETURNING 1").Scan(new(int))
		}))
	}
	ignoringNoRows := func(ctx context.Context) error {
		if err := bypass(ctx); !errors.Is(err, pgx.ErrNoRows) {
			return err
		}
		return nil
	}
	s.commits("correct", func(ctx context.Context) error {
		return errors.Join(add(ctx, pgxstore.ContextPool(s.store), 1), insert(ctx, s.sql, 2), cap.Publish(ctx, nil, "insert", 3),
			cap.Publish(ctx, cap.NoTx, "event", 0), plain.QueryRow(ctx, "SELECT 1").Scan(new(int)),
			ignoringNoRows(cap.ContextWithTx(ctx, cap.NoTx)))
	}, 1, 2, 3)
	s.logged(warning, 0)
	s.commits("bypass", ignoringNoRows)
	s.commits("same lines", ignoringNoRows)
	s.logged(warning, 2)
	s.logged("ordinary_test.go:", 3) // also the publish with NoTx
}

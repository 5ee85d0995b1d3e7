package repositories

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/idempotency"
	"github.com/capbus/gocap/idempotency/gormtracker"
	"github.com/capbus/gocap/idempotency/memtracker"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/storage/pgxstore"
	"github.com/capbus/gocap/subscribe"
)

// sees reads the items in each way that the site has, and expects n of them.
func (s *site) sees(ctx context.Context, n int) error {
	const query = "SELECT count(*) FROM items"
	var items []item
	var prepared int
	stmt, err := s.sql.PrepareContext(ctx, query)
	if err != nil {
		return err
	}
	defer stmt.Close() //nolint:errcheck // it has no connection
	err = errors.Join(s.gorm.WithContext(ctx).Find(&items).Error, stmt.QueryRowContext(ctx).Scan(&prepared))
	single, batched := n, n
	if s.pgx != nil {
		pool := pgxstore.ContextPool(s.store)
		var batch pgx.Batch
		batch.Queue(query).QueryRow(func(row pgx.Row) error { return row.Scan(&batched) })
		err = errors.Join(err, pool.QueryRow(ctx, query).Scan(&single), pool.SendBatch(ctx, &batch).Close())
	}
	if err == nil && (len(items) != n || prepared != n || single != n || batched != n) {
		return fmt.Errorf("read %d, %d, %d and %d items, want %d", len(items), prepared, single, batched, n)
	}
	return err
}

func TestReadsAreAllowedBehindATrackerOutsideTheTransaction(t *testing.T) {
	t.Parallel()
	eachSite(t, func(s *site) {
		inDatabase := gormtracker.New(s.store.DB(), gormtracker.Config{})
		harness.Must(s.T, inDatabase.Migrate(s.Context()))
		inMemory := memtracker.New(memtracker.Config{})
		run := func(ctx context.Context, _ int) error { return (*s.work.Load())(ctx) }
		runBatch := func(ctx context.Context, _ []int) error { return run(ctx, 0) }
		s.start(
			harness.Subscribe("tracked", run, subscribe.With(idempotency.Middleware(inDatabase, idempotency.MessageID))),
			subscribe.ToBatch("batch", runBatch, subscribe.With(idempotency.Middleware(inMemory, idempotency.MessageID))))

		for _, topic := range []string{"tracked", "batch"} {
			s.handle(topic, func(ctx context.Context) error { return s.sees(ctx, 0) })
			s.expect("a read in "+topic, "")
		}
		s.handle("run", func(ctx context.Context) error {
			read := func(ctx context.Context) error { return s.sees(ctx, 1) }
			return errors.Join(insert(ctx, s.sql, 1), inMemory.Once(ctx, "mail", read))
		})
		s.expect("a read of the handler's own write", "", 1)

		writes := map[string]work{
			"gorm":      func(ctx context.Context) error { return s.gorm.WithContext(ctx).Create(&item{2}).Error },
			"statement": func(ctx context.Context) error { return insert(ctx, s.sql, 2) },
			"query": func(ctx context.Context) error {
				return s.sql.QueryRowContext(ctx, "INSERT INTO items VALUES (2) RETURNING n").Scan(new(int))
			},
			"locking read": func(ctx context.Context) error {
				return s.sql.QueryRowContext(ctx, "SELECT n FROM items FOR UPDATE").Scan(new(int))
			},
			"transaction": func(ctx context.Context) error {
				_, err := cap.TxFromContext(ctx)
				return err
			},
		}
		if s.pgx != nil {
			writes["batch of pgx"] = func(ctx context.Context) error {
				var batch pgx.Batch
				batch.Queue("SELECT 1")
				batch.Queue("INSERT INTO items VALUES (2)")
				return pgxstore.ContextPool(s.store).SendBatch(ctx, &batch).Close()
			}
		}
		for name, write := range writes {
			s.handle("tracked", func(ctx context.Context) error { return errors.Join(s.sees(ctx, 0), write(ctx)) })
			s.expect(name, "Config.Tx")
		}
	}, "sqlite", "postgres", "mariadb", "pgx")
}

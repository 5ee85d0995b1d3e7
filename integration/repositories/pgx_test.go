package repositories

import (
	"context"
	"errors"
	"fmt"
	"os"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/examples/sqlc/db"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/storage/pgxstore"
)

func add(ctx context.Context, on db.DBTX, n int) error {
	_, err := on.Exec(ctx, "INSERT INTO items VALUES ($1)", n)
	return err
}

func TestPgxPool(t *testing.T) {
	t.Parallel()
	s := newSite(t, "pgx")
	s.start()
	pool := pgxstore.ContextPool(s.store)
	concurrent := func(ctx context.Context) error {
		return together(8, func(n int) error {
			err := pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error { return errors.Join(add(ctx, tx, n), s.bus.Publish(ctx, tx, "insert", n+8)) })
			duplicate := pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error { return add(ctx, tx, n) })
			if !errors.As(duplicate, new(*pgconn.PgError)) {
				return fmt.Errorf("the duplicate: %w", duplicate)
			}
			rows, _ := pool.Query(ctx, "SELECT n FROM items WHERE n = ANY($1)", []int{n})
			found, read := pgx.CollectExactlyOneRow(rows, pgx.RowToStructByName[item])
			return errors.Join(err, read, s.bus.Publish(ctx, nil, "insert", found.N+16))
		})
	}
	s.commits("goroutines", concurrent, upTo(24)...)
	for _, begin := range []func(context.Context) (pgx.Tx, error){pool.Begin, s.pgx.Begin} {
		tx, err := begin(t.Context())
		harness.Must(t, err)
		ctx := cap.ContextWithTx(t.Context(), tx)
		harness.Must(t, errors.Join(concurrent(ctx), tx.Rollback(ctx)))
		s.refused("ended", add(ctx, pool, 1), "NoTx")
		s.expect("rolled back", "")
	}
	s.commits("rollback", func(ctx context.Context) error {
		_ = pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
			return errors.Join(add(ctx, tx, 1), cap.Publish(ctx, tx, "insert", 2), errPlanned)
		})
		if err := pool.QueryRow(ctx, "SELECT n FROM items").Scan(new(int)); !errors.Is(err, pgx.ErrNoRows) {
			return fmt.Errorf("after the rollback: %w", err)
		}
		return add(ctx, pool, 3)
	}, 3)
	s.commits("statements in a batch's callback", func(ctx context.Context) error {
		var batch pgx.Batch
		batch.Queue("INSERT INTO items VALUES (1)")
		batch.Queue("SELECT n + 1 AS next FROM items").Query(func(rows pgx.Rows) error {
			row, err := pgx.CollectOneRow(rows, pgx.RowToMap)
			return errors.Join(err, add(ctx, pool, int(row["next"].(int32))))
		})
		return pool.SendBatch(ctx, &batch).Close()
	}, 1, 2)
	s.fails("isolation", "subscribe.Isolation", func(ctx context.Context) error {
		_, err := pool.BeginTx(ctx, pgx.TxOptions{IsoLevel: pgx.RepeatableRead})
		return err
	})

	schema, err := os.ReadFile("../../examples/sqlc/schema.sql")
	harness.Must(t, err)
	_, err = pool.Exec(t.Context(), string(schema))
	harness.Must(t, err)
	queries := db.New(pool)
	s.commits("sqlc", func(ctx context.Context) error {
		number, created := queries.CreateInvoice(ctx, "p")
		_, err := queries.AddInvoiceLines(ctx, []db.AddInvoiceLinesParams{{Invoice: number, Item: "a", Cents: 3}, {Invoice: number, Item: "a", Cents: 4}})
		queries.CountSale(ctx, []string{"a", "a"}).Exec(func(_ int, counted error) { err = errors.Join(err, counted) })
		invoices, listed := queries.ListInvoices(ctx, "p")
		for _, invoice := range invoices {
			err = errors.Join(err, add(ctx, pool, int(invoice.Cents)))
		}
		_, copied := pool.Exec(ctx, "INSERT INTO items SELECT sold FROM sales")
		return errors.Join(created, err, listed, copied)
	}, 2, 7)

	other := newSite(t, "pgx")
	s.fails("another pool", "NoTx", func(ctx context.Context) error { return add(ctx, pgxstore.ContextPool(other.store), 1) })
	s.refused("another kind of store", add(t.Context(), pgxstore.ContextPool(newSite(t, "sqlite").store), 1), "pgxstore.New")
}

package pgxstore_test

import (
	"cmp"
	"context"
	"errors"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/capbus/gocap/internal/sqltx/tx/ahead"
	"github.com/capbus/gocap/internal/sqltx/tx/ctxtx"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/internal/sqltest"
	"github.com/capbus/gocap/storage/pgxstore"
)

func oneConnection(c *pgxpool.Config) { c.MaxConns = 1 }

// firstAttempt is the context in which the engine begins the first attempt of a message.
func firstAttempt(t *testing.T) context.Context {
	t.Helper()
	return ahead.AllowBegin(t.Context(), &ahead.Statement{Kind: ahead.Begin})
}

// withTx returns the context that a handler passes to its repositories.
func withTx(ctx context.Context, tx pgx.Tx) context.Context {
	return ctxtx.With(ctx, ctxtx.State{Tx: func(context.Context) (any, error) { return tx, nil }})
}

func TestRoundTripsOfTwoGormWrites(t *testing.T) {
	t.Parallel()
	for cfg, want := range map[pgxstore.Config]int64{{}: 3, {PipeliningOff: true}: 6} {
		s := newSite(t, withoutPings, oneConnection, pgxstore.Configure)
		must(t, s.Close())
		s.Store = pgxstore.New(s.pool, cfg)
		s.member = sqltest.Join(t, s.Store, storage.Inbox)
		s.warm(t)
		write := func(ctx context.Context, tx pgx.Tx) error {
			db := s.ContextDB().WithContext(withTx(ctx, tx))
			return errors.Join(db.Table("x").Where("a > ?", 0).Delete(nil).Error, db.Table("x").Create(map[string]any{"a": 1}).Error)
		}
		fewest := int64(100)
		for range 20 { // the first attempt prepares the statements, and BEGIN is sent alone if the machine pauses
			success := s.accept(t)
			before := s.writes.Load()
			must(t, s.attempt(firstAttempt(t), write, success))
			fewest = min(fewest, s.writes.Load()-before)
		}
		if fewest != want || s.count(t, "x") != 1 {
			t.Errorf("%+v: %d round trips, and %d rows", cfg, fewest, s.count(t, "x"))
		}
	}
}

// pgx writes these requests past the filter that defers savepoints.
func TestBatchesFollowASavepoint(t *testing.T) {
	t.Parallel()
	for name, first := range map[string]func(context.Context, pgx.Tx) error{
		"batch": func(ctx context.Context, tx pgx.Tx) error {
			var b pgx.Batch
			b.Queue("INSERT INTO x VALUES ($1)", 1)
			return tx.SendBatch(ctx, &b).Close()
		},
		"connection": func(ctx context.Context, tx pgx.Tx) error {
			var b pgconn.Batch
			b.ExecParams("INSERT INTO x VALUES (1)", nil, nil, nil, nil)
			return tx.Conn().PgConn().ExecBatch(ctx, &b).Close()
		},
	} {
		for _, mode := range []pgx.QueryExecMode{pgx.QueryExecModeCacheStatement, pgx.QueryExecModeExec} {
			t.Run(name+"/"+mode.String(), func(t *testing.T) {
				t.Parallel()
				s := newSite(t, inMode(mode), pgxstore.Configure).warm(t)
				pool := pgxstore.ContextPool(s.Store)
				errUndo := errors.New("undo")
				must(t, s.attempt(firstAttempt(t), func(ctx context.Context, handlers pgx.Tx) error {
					ctx = withTx(ctx, handlers)
					err := pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error { return cmp.Or(first(ctx, tx), errUndo) })
					if !errors.Is(err, errUndo) {
						return err
					}
					return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error { return first(ctx, tx) })
				}, s.accept(t)))
				if n := s.count(t, "x"); n != 1 {
					t.Errorf("%d rows, want that of the second transaction", n)
				}
			})
		}
	}
}

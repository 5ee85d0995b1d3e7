package pgxstore

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/capbus/gocap/internal/bridge/handlercall"
	"github.com/capbus/gocap/storage"
)

// Handle adapts fn to a handler that runs in the inbox transaction. Its writes through tx, its
// publishes and the success of its message commit atomically. For a batch handler, T is a slice.
//
// fn returns nil to commit, and an error to roll back. If it calls Commit or Rollback on tx, or
// leaves rows or batch results open, the attempt fails and nothing is committed. Nested transactions
// from tx.Begin work as usual. Like every pgx.Tx, tx is not safe for concurrent use: only calls of
// Publish may overlap, and only with each other.
//
// The handler returns storage.ErrNoTx outside a running bus, and also fails if the bus's store
// is not from New.
func Handle[T any](fn func(ctx context.Context, tx pgx.Tx, msg T) error) func(context.Context, T) error {
	if fn == nil {
		return nil // the subscription reports it
	}
	return handlercall.TxWrapper(fn, func(ctx context.Context, msg T) error {
		inbox, err := storage.TxFromContext(ctx)
		if err != nil {
			return fmt.Errorf("pgxstore: Handle: the context has no inbox transaction; one exists only while a bus runs the handler: %w", err)
		}
		tx, ok := inbox.Value().(pgx.Tx)
		if !ok {
			return fmt.Errorf("pgxstore: Handle: the bus keeps its inbox elsewhere: its transaction is a %T, not a pgx.Tx; "+
				"set Options.Storage to a store from pgxstore.New (in a test, with captest.NewWith)", inbox.Value())
		}
		return fn(ctx, tx, msg)
	})
}

package mongodb

import (
	"context"
	"fmt"

	"go.mongodb.org/mongo-driver/v2/mongo"

	"github.com/capbus/gocap/internal/bridge/handlercall"
	"github.com/capbus/gocap/storage"
)

// Handle adapts fn to a handler that runs in the inbox transaction. Its writes with ctx, its
// publishes and the success of its message commit atomically. For a batch handler, T is a slice.
//
// ctx carries the session: an operation with an unrelated context is not in the transaction.
// Use it from one goroutine at a time. fn must not commit or abort; once the transaction has
// ended, writes with ctx fail.
//
// Return the driver's errors, wrapped with %w. After a write conflict fn is called again, which
// costs no attempt. The server aborts a transaction after transactionLifetimeLimitSeconds, 60
// by default.
//
// The handler returns storage.ErrNoTx outside a running bus, and also fails if the bus uses
// another kind of storage.
func Handle[T any](fn func(ctx context.Context, db *mongo.Database, msg T) error) func(context.Context, T) error {
	if fn == nil {
		return nil // the subscription reports it
	}
	return handlercall.TxWrapper(fn, func(ctx context.Context, msg T) error {
		tx, err := storage.TxFromContext(ctx)
		if err != nil {
			return fmt.Errorf("mongodb: Handle: the context has no inbox transaction; one exists only while a bus runs the handler: %w", err)
		}
		t := transactionOf(tx.Value())
		if t == nil {
			return fmt.Errorf("mongodb: Handle: the bus keeps its inbox elsewhere: its transaction is a %T; "+
				"set Options.Storage to a mongodb.Store (in a test, with captest.NewWith)", tx.Value())
		}
		if err = fn(t.context(ctx), t.s.db, msg); isEnded(err) {
			return txError(err) // the server does not say why
		}
		return err
	})
}

package gormstore

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"reflect"

	"gorm.io/gorm"

	"github.com/capbus/gocap/internal/bridge/handlercall"
	"github.com/capbus/gocap/storage"
)

// Handle adapts fn to a handler that runs in the inbox transaction. Its writes through
// tx, its publishes and the success of its message commit atomically. tx carries ctx.
//
// fn returns nil to commit, and an error to roll back. If it calls Commit or Rollback, or runs such a
// statement, the attempt fails and nothing is committed. On MySQL, tx also refuses DDL, which would commit.
//
// The transaction is open while fn runs. On SQLite it blocks all other writes, which
// fail after BusyTimeout, so keep it to milliseconds; an attempt fails after half of
// Options.FallbackWindow. For slow work such as a network call, write a plain handler
// that calls cap.TxFromContext afterwards.
//
// The handler returns storage.ErrNoTx outside a running bus, and also fails if the bus
// uses another kind of storage.
func Handle[T any](fn func(ctx context.Context, tx *gorm.DB, msg T) error) func(context.Context, T) error {
	if fn == nil {
		return nil // the subscription reports it
	}
	return handlercall.TxWrapper(fn, func(ctx context.Context, msg T) error {
		db, err := txFromContext(ctx)
		if err != nil {
			return fmt.Errorf("gormstore: Handle: %w", err)
		}
		return fn(ctx, db.WithContext(ctx), msg)
	})
}

// SQLHandle is like Handle, for functions that use a *sql.Tx. Its Stmt accepts the statements that were
// prepared on Store.ContextSQLDB.
func SQLHandle[T any](fn func(ctx context.Context, tx *sql.Tx, msg T) error) func(context.Context, T) error {
	if fn == nil {
		return nil // the subscription reports it
	}
	return handlercall.TxWrapper(fn, func(ctx context.Context, msg T) error {
		db, err := txFromContext(ctx)
		if err != nil {
			return fmt.Errorf("gormstore: SQLHandle: %w", err)
		}
		e, err := gormTx(db)
		if err != nil {
			return err
		}
		tx := embedded[sql.Tx](reflect.ValueOf(e))
		if tx == nil {
			return fmt.Errorf("gormstore: SQLHandle: the transaction is a %T, not a *sql.Tx, and embeds none; use Handle", e)
		}
		return fn(ctx, tx, msg)
	})
}

func txFromContext(ctx context.Context) (*gorm.DB, error) {
	tx, err := storage.TxFromContext(ctx)
	if err != nil {
		return nil, fmt.Errorf("the context has no inbox transaction; one exists only while a bus runs the handler: %w", err)
	}
	db, ok := tx.Value().(*gorm.DB)
	if _, native := storage.As[*nativeTx](tx); native {
		return nil, errors.New("the store is from pgxstore.New, so its transaction is a pgx.Tx; use pgxstore.Handle, or open the store with postgres.Open")
	}
	if !ok {
		return nil, fmt.Errorf("the bus keeps its inbox elsewhere: its transaction is a %T, not a *gorm.DB; "+
			"set Options.Storage to a gormstore.Store (in a test, with captest.NewWith)", tx.Value())
	}
	return db, nil
}

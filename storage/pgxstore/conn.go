package pgxstore

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"reflect"

	sqldriver "database/sql/driver"
	"github.com/jackc/pgx/v5"

	"github.com/capbus/gocap/internal/sqltx/tx/ahead"
	"github.com/capbus/gocap/internal/sqltx/tx/nativetx"
	"github.com/capbus/gocap/internal/sqltx/tx/txsession"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/pgxtx"
)

// conn runs the statements of gormstore and gormtracker in a pgx.Tx.
type conn struct {
	d   *driver
	tx  pgx.Tx
	own *transaction // what tx is or is nested in; nil if the application has begun it

	end    storage.EndNotifier // may be nil
	nested *txsession.Scope    // set if the caller has a savepoint of a Pool in tx
}

// notifyingConn reports the end of its transaction.
type notifyingConn struct {
	conn
	storage.EndNotifier
}

// Own implements nativetx.Driver.
func (*driver) Own(value any) (nativetx.Tx, bool) {
	switch tx := value.(type) {
	case *handlerTx:
		return tx.transaction(), tx != nil
	case *nestedTx:
		return tx.root, true
	}
	return nil, false
}

// Bind implements nativetx.Driver.
func (d *driver) Bind(value any) (nativetx.Conn, bool, error) {
	if shared, ok := value.(*sharedTx); ok {
		c := shared.real()
		c.nested = &shared.scope
		return c.notifying(), true, nil
	}
	if own, ok := d.Own(value); ok {
		// It does not look at the connection, on which another goroutine may be publishing.
		t := own.(*transaction)
		if why := t.ended.Load(); why != nil {
			return nil, true, *why
		}
		if nested, ok := value.(*nestedTx); ok {
			return conn{d: d, tx: nested, own: t, end: t}.notifying(), true, nil
		}
		return t, true, nil
	}
	e, ok, err := bindInTurn(value)
	if !ok || err != nil {
		return nil, ok, err
	}
	c := conn{d: d, tx: value.(pgx.Tx)}
	if !reflect.ValueOf(value).Comparable() {
		c.tx = &struct{ pgx.Tx }{c.tx}
	}
	c.end, _ = e.(storage.EndNotifier)
	return c.notifying(), true, nil
}

// bindInTurn turns a transaction of pgx into an Execer. That reads the state of a connection which repositories may be
// using, so it waits for its turn.
func bindInTurn(value any) (e storage.Execer, ok bool, err error) {
	ctx := context.Background() //nolint:forbidigo // Bind has no context
	err = txsession.Scope{Key: value}.Exclusive(ctx, func(*txsession.Session) (err error) {
		e, ok, err = pgxtx.Bind(value)
		return err
	})
	return e, ok, err
}

// notifying returns c as a storage.EndNotifier, if it can be one.
func (c conn) notifying() nativetx.Conn {
	if c.end == nil {
		return c
	}
	return notifyingConn{c, c.end}
}

// TxScope implements txsession.Scoped.
func (c conn) TxScope() txsession.Scope {
	if c.nested != nil {
		return *c.nested
	}
	tx := txsession.Tx{Key: c.tx, Conn: c.notifying(), Rules: txsession.Postgres{}}
	if c.own != nil {
		tx.Key = c.own
	}
	return txsession.Scope{Tx: tx}
}

// base gives the conn of a notifyingConn too.
func (c conn) base() conn { return c }

// inTx is usable, but leaves an aborted transaction to the server, which accepts a rollback to a savepoint.
func (c conn) inTx(ctx context.Context) error {
	if err := c.usable(ctx); !errors.Is(err, errAborted) {
		return err
	}
	return nil
}

// usable returns an error if a statement would not run in the transaction.
func (c conn) usable(ctx context.Context) error {
	if c.own != nil {
		return c.own.ready()
	}
	// An empty batch sends nothing. Ask first, because the connection may have another user by now.
	if results := c.tx.SendBatch(ctx, &pgx.Batch{}); results != nil && errors.Is(results.Close(), pgx.ErrTxClosed) {
		return errFinished
	}
	switch raw := c.tx.Conn(); {
	case raw == nil: // a test double
	case raw.IsClosed():
		return errDisconnected
	case raw.PgConn().IsBusy():
		return errBusy
	case raw.PgConn().TxStatus() == idle:
		return errByStatement
	}
	return nil
}

// statementError marks the error of a nested transaction that has ended.
func statementError(err error) error {
	if errors.Is(err, pgx.ErrTxClosed) && !errors.Is(err, storage.ErrTxDone) {
		return errFinished
	}
	return err
}

// ExecContext implements gorm.ConnPool.
func (c conn) ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error) {
	if err := c.inTx(ctx); err != nil {
		return nil, err
	}
	if mark := ahead.Of(ctx, query); mark != nil {
		if err := c.beforeSavepoint(ctx, mark); err != nil {
			return nil, err
		}
	}
	tag, err := c.tx.Exec(ctx, query, args...)
	if err != nil {
		return nil, statementError(err)
	}
	return sqldriver.RowsAffected(tag.RowsAffected()), nil
}

// QueryContext implements gorm.ConnPool.
func (c conn) QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error) {
	return c.d.results.QueryContext(ctx, "", c.read(ctx, query, args))
}

// QueryRowContext implements gorm.ConnPool.
func (c conn) QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row {
	return c.d.results.QueryRowContext(ctx, "", c.read(ctx, query, args))
}

// read runs a query to its end, so that database/sql never touches the connection.
func (c conn) read(ctx context.Context, query string, args []any) *result {
	if err := c.usable(ctx); err != nil {
		return &result{err: err}
	}
	rows, err := c.tx.Query(ctx, query, args...)
	if err != nil {
		return &result{err: statementError(err)}
	}
	r := new(result)
	r.rows, r.err = pgx.CollectRows(rows, pgx.CollectableRow.Values)
	if len(r.rows) > 0 {
		r.columns = make([]string, len(r.rows[0]))
	}
	return r
}

// PrepareContext implements gorm.ConnPool.
func (conn) PrepareContext(context.Context, string) (*sql.Stmt, error) {
	return nil, fmt.Errorf("pgxstore: prepare: %w", errors.ErrUnsupported)
}

// Commit implements gorm.TxCommitter. Only the owner of a transaction commits it.
func (conn) Commit() error { return fmt.Errorf("pgxstore: commit: %w", errors.ErrUnsupported) }

// Rollback implements gorm.TxCommitter.
func (c conn) Rollback() error {
	if c.own != nil {
		return c.own.Rollback()
	}
	ctx, cancel := context.WithTimeout(context.Background(), rollbackTimeout) //nolint:forbidigo // the interface has no context
	defer cancel()
	if tx, ok := c.tx.(*poolTx); ok { // its own Rollback would wait for the caller's turn to end
		return tx.Tx.Rollback(ctx)
	}
	return c.tx.Rollback(ctx)
}

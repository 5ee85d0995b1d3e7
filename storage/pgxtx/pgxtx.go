// Package pgxtx supports publishing in a pgx transaction.
//
//	store, err := postgres.Open(dsn, postgres.Config{Binders: []storage.TxBinder{pgxtx.Bind}})
//	...
//	err = cap.Publish(ctx, tx, "order.placed", order) // tx is a pgx.Tx
//
// Add [Bind] to the Binders of a PostgreSQL storage. Optionally add [Tracer] to the
// application's pool, so that a message is sent as soon as it commits. Without it,
// the engine polls for the row every 5 to 50 ms, for 10 seconds.
//
// A *sql.Tx from pgx's stdlib package needs neither. A store from package pgxstore needs no
// binder, and also gives handlers a pgx.Tx.
//
// Tested with PostgreSQL 15 and the version of pgx that go.mod requires.
package pgxtx

import (
	"context"
	"fmt"
	"reflect"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/capbus/gocap/storage"
)

var _ storage.TxBinder = Bind

// The transaction states that the server reports with every reply.
const (
	idle   = 'I' // in no transaction
	failed = 'E' // in one that an error has aborted
)

// Bind implements storage.TxBinder for a pgx.Tx of a connection or a pool, including
// nested transactions (savepoints). It does no I/O. Call it from the goroutine that
// uses the transaction.
//
// It returns storage.ErrNoTx for nil, storage.ErrTxDone if the transaction has ended
// or aborted or its connection is closed, and a *storage.TxTypeError for a pool or
// connection.
//
// If the connection has a Tracer, the result implements storage.EndNotifier for the
// outermost transaction.
func Bind(tx any) (e storage.Execer, ok bool, err error) {
	switch v := tx.(type) {
	case nil:
		return nil, false, fmt.Errorf("pgxtx: %w: nil was given", storage.ErrNoTx)
	case pgx.Tx:
		e, err := bind(v)
		return e, true, err
	}
	if h := hint(tx); h != "" {
		return nil, true, &storage.TxTypeError{Got: tx, Accepted: []string{"pgx.Tx"}, Hint: h}
	}
	return nil, false, nil
}

func hint(tx any) string {
	switch tx.(type) {
	case *pgxpool.Pool:
		return "it is a pool of connections: begin a transaction with its Begin"
	case *pgx.Conn, *pgxpool.Conn:
		return "it is a connection: begin a transaction with its Begin"
	case *pgx.Tx:
		return "give the pgx.Tx itself, not a pointer to it"
	case pgxpool.Tx:
		return "give the pointer"
	}
	return ""
}

func bind(tx pgx.Tx) (e storage.Execer, err error) {
	if v := reflect.ValueOf(tx); v.Kind() == reflect.Pointer && v.IsNil() {
		return nil, fmt.Errorf("pgxtx: %w: %T(nil) was given", storage.ErrNoTx, tx)
	}
	defer func() {
		if r := recover(); r != nil { // a wrapper around nothing, such as a zero pgxpool.Tx
			e = nil
			err = fmt.Errorf("pgxtx: %w: the %T wraps no transaction", storage.ErrNoTx, tx)
		}
	}()
	ctx := context.Background() //nolint:forbidigo // nothing is waited for
	if err := usable(ctx, tx); err != nil {
		return nil, err
	}
	conn := tx.Conn()
	if conn == nil {
		return execer{tx}, nil
	}
	if conn.PgConn().TxStatus() == failed {
		return nil, ended(aborted, nil)
	}
	if w := watchOf(conn); w != nil {
		return notifyingExecer{execer{tx}, w}, nil
	}
	return execer{tx}, nil
}

// usable finds out whether statements of tx run in a transaction.
func usable(ctx context.Context, tx pgx.Tx) error {
	// An empty batch sends nothing, but fails if the transaction has ended. Check that
	// first: the connection may have another user by now.
	if res := tx.SendBatch(ctx, &pgx.Batch{}); res != nil {
		if err := res.Close(); isClosed(err) {
			return ended(closed, err)
		}
	}
	conn := tx.Conn()
	switch {
	case conn == nil: // a test double of the application
		return nil
	case conn.IsClosed():
		return ended(lost, nil)
	case conn.PgConn().TxStatus() == idle:
		return ended(none, nil)
	}
	return nil
}

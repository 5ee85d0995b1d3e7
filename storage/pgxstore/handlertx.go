package pgxstore

import (
	"cmp"
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/capbus/gocap/internal/sqltx/database/sqlkind"
	"github.com/capbus/gocap/internal/sqltx/tx/ctxtx"
)

var _ pgx.Tx = (*handlerTx)(nil)

// handlerTx is a transaction as the application sees it.
type handlerTx transaction

func (h *handlerTx) transaction() *transaction { return (*transaction)(h) }

// Commit refuses, because the writes would commit without the success of their message.
func (h *handlerTx) Commit(context.Context) error {
	h.transaction().rollback(errByApplication)
	return h.transaction().usable()
}

func (h *handlerTx) Rollback(context.Context) error {
	if h.ended.Load() != nil {
		return pgx.ErrTxClosed
	}
	h.transaction().rollback(errByApplication)
	return nil
}

// admit refuses a statement that would end the transaction, or that may write inside a tracker's Once.
func (t *transaction) admit(ctx context.Context, query string) error {
	kind := sqlkind.Postgres.Of(query)
	if kind == sqlkind.Control {
		t.rollback(errByApplication)
		return t.usable()
	}
	if kind == sqlkind.Write || kind == sqlkind.Unknown {
		return ctxtx.CheckWrite(ctx, t.ctx)
	}
	return nil
}

func (t *transaction) admitBatch(ctx context.Context, b *pgx.Batch) error {
	for _, q := range b.QueuedQueries {
		if err := t.admit(ctx, q.SQL); err != nil {
			return err
		}
	}
	return nil
}

func (h *handlerTx) Exec(ctx context.Context, query string, args ...any) (tag pgconn.CommandTag, err error) {
	if err := h.transaction().admit(ctx, query); err != nil {
		return tag, err
	}
	var results pgx.BatchResults
	if len(args) == 0 || len(args) == 1 && isRewriter(args[0]) { // without parameters, the text may have several statements
		err = h.transaction().begin(ctx)
	} else {
		results, err = h.transaction().beginWith(ctx, query, args)
	}
	switch {
	case err != nil:
		return tag, err
	case results == nil:
		return h.inner.Exec(ctx, query, args...)
	}
	tag, err = results.Exec()
	closed := results.Close()
	if err == nil {
		err = closed
	}
	return tag, err
}

func isRewriter(arg any) bool {
	_, ok := arg.(pgx.QueryRewriter)
	return ok
}

func (h *handlerTx) Query(ctx context.Context, query string, args ...any) (pgx.Rows, error) {
	if err := h.transaction().admit(ctx, query); err != nil {
		return failedResults(err).Query()
	}
	results, err := h.transaction().beginWith(ctx, query, args)
	switch {
	case err != nil:
		return failedResults(err).Query()
	case results == nil:
		return h.inner.Query(ctx, query, args...)
	}
	rows, err := results.Query()
	first := &firstRows{Rows: rows, batch: results}
	first.closeIfFailed()
	return first, err
}

func (h *handlerTx) QueryRow(ctx context.Context, query string, args ...any) pgx.Row {
	if err := h.transaction().admit(ctx, query); err != nil {
		return failedResults(err).QueryRow()
	}
	results, err := h.transaction().beginWith(ctx, query, args)
	switch {
	case err != nil:
		return failedResults(err).QueryRow()
	case results == nil:
		return h.inner.QueryRow(ctx, query, args...)
	}
	return firstRow{results.QueryRow(), results}
}

func failedResults(err error) pgx.BatchResults { return pgx.FailedBatchResults(&pgx.Batch{}, err) }

func (h *handlerTx) SendBatch(ctx context.Context, b *pgx.Batch) pgx.BatchResults {
	if err := h.transaction().admitBatch(ctx, b); err != nil {
		return pgx.FailedBatchResults(b, err)
	}
	if err := h.transaction().begin(ctx); err != nil {
		return pgx.FailedBatchResults(b, err)
	}
	return h.inner.SendBatch(ctx, b)
}

func (h *handlerTx) CopyFrom(ctx context.Context, table pgx.Identifier, columns []string, rows pgx.CopyFromSource) (int64, error) {
	if err := h.transaction().admit(ctx, anyStatement); err != nil {
		return 0, err
	}
	if err := h.transaction().begin(ctx); err != nil {
		return 0, err
	}
	return h.inner.CopyFrom(ctx, table, columns, rows)
}

func (h *handlerTx) Prepare(ctx context.Context, name, query string) (*pgconn.StatementDescription, error) {
	if err := h.transaction().begin(ctx); err != nil {
		return nil, err
	}
	return h.inner.Prepare(ctx, name, query)
}

func (h *handlerTx) Begin(ctx context.Context) (pgx.Tx, error) {
	if err := h.transaction().begin(ctx); err != nil {
		return nil, err
	}
	h.exposed = true
	return h.transaction().nest(ctx, h.inner)
}

func (h *handlerTx) LargeObjects() pgx.LargeObjects {
	if err := h.transaction().begin(h.ctx); err != nil {
		var b pgx.Batch
		b.BeginTx(h.options)
		return pgx.FailedBatchResults(&b, err).Tx().LargeObjects() // of a closed transaction
	}
	h.exposed = true
	return h.inner.LargeObjects()
}

// Conn begins the transaction first, so that statements on the connection are part of it.
func (h *handlerTx) Conn() *pgx.Conn {
	if t := h.transaction(); t.begin(h.ctx) != nil && t.ended.Load() == nil && t.inner == nil {
		_ = h.raw.Close(h.ctx) // its statements would commit by themselves
	}
	return h.raw
}

// nestedTx is a savepoint in a transaction from Begin. It checks that transaction before each
// statement, because pgx would autocommit once a statement has ended it.
type nestedTx struct {
	pgx.Tx

	root *transaction
}

func (t *transaction) nest(ctx context.Context, in pgx.Tx) (pgx.Tx, error) {
	nested, err := in.Begin(ctx)
	if err != nil {
		return nil, err
	}
	return &nestedTx{nested, t}, nil
}

func (n *nestedTx) Begin(ctx context.Context) (pgx.Tx, error) { return n.root.nest(ctx, n.Tx) }

func (n *nestedTx) Exec(ctx context.Context, query string, args ...any) (pgconn.CommandTag, error) {
	if err := cmp.Or(n.root.usable(), n.root.admit(ctx, query)); err != nil {
		return pgconn.CommandTag{}, err
	}
	return n.Tx.Exec(ctx, query, args...)
}

func (n *nestedTx) Query(ctx context.Context, query string, args ...any) (pgx.Rows, error) {
	if err := cmp.Or(n.root.usable(), n.root.admit(ctx, query)); err != nil {
		return failedResults(err).Query()
	}
	return n.Tx.Query(ctx, query, args...)
}

func (n *nestedTx) QueryRow(ctx context.Context, query string, args ...any) pgx.Row {
	if err := cmp.Or(n.root.usable(), n.root.admit(ctx, query)); err != nil {
		return failedResults(err).QueryRow()
	}
	return n.Tx.QueryRow(ctx, query, args...)
}

func (n *nestedTx) SendBatch(ctx context.Context, b *pgx.Batch) pgx.BatchResults {
	if err := cmp.Or(n.root.usable(), n.root.admitBatch(ctx, b)); err != nil {
		return pgx.FailedBatchResults(b, err)
	}
	return n.Tx.SendBatch(ctx, b)
}

func (n *nestedTx) CopyFrom(ctx context.Context, table pgx.Identifier, columns []string, rows pgx.CopyFromSource) (int64, error) {
	if err := cmp.Or(n.root.usable(), n.root.admit(ctx, anyStatement)); err != nil {
		return 0, err
	}
	return n.Tx.CopyFrom(ctx, table, columns, rows)
}

package pgxstore

import (
	"context"
	"database/sql"
	"errors"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/capbus/gocap/internal/sqltx/tx/txsession"
)

// anyStatement stands for statements whose text is not known.
const anyStatement = "?"

// sharedTx runs the statements of a Pool in a context's transaction. Repositories get one as their savepoint.
type sharedTx struct{ scope txsession.Scope }

// real returns the transaction, which only the function of run may use.
func (t *sharedTx) real() conn { return t.scope.Conn.(interface{ base() conn }).base() }

func (t *sharedTx) run(ctx context.Context, f func(context.Context, pgx.Tx, *txsession.Session) error, queries ...string) error {
	return t.scope.Run(withImmediateSavepoints(ctx), func(ctx context.Context, s *txsession.Session) error {
		if err := t.real().inTx(ctx); err != nil {
			return err
		}
		return f(ctx, t.real().tx, s)
	}, queries...)
}

func (t *sharedTx) Exec(ctx context.Context, query string, args ...any) (pgconn.CommandTag, error) {
	return txsession.Statement(ctx, t.scope, query, args, func(ctx context.Context, args []any) (pgconn.CommandTag, error) {
		if err := t.real().inTx(ctx); err != nil {
			return pgconn.CommandTag{}, err
		}
		return t.real().tx.Exec(ctx, query, args...)
	})
}

func (t *sharedTx) Query(ctx context.Context, query string, args ...any) (pgx.Rows, error) {
	rows := t.query(ctx, query, args)
	return rows, rows.err
}

func (t *sharedTx) QueryRow(ctx context.Context, query string, args ...any) pgx.Row {
	return bufferedRow{t.query(ctx, query, args)}
}

func (t *sharedTx) query(ctx context.Context, query string, args []any) *bufferedRows {
	rows, err := txsession.Statement(ctx, t.scope, query, args, func(ctx context.Context, args []any) (rows bufferedRows, err error) {
		if err = t.real().inTx(ctx); err == nil {
			err = rows.read(t.real().tx.Query(ctx, query, args...))
		}
		return rows, err
	})
	rows.err = err
	return &rows
}

func (t *sharedTx) SendBatch(ctx context.Context, b *pgx.Batch) pgx.BatchResults {
	var plain pgx.Batch // without the callbacks, which may run statements themselves
	var queries []string
	for _, q := range b.QueuedQueries {
		plain.Queue(q.SQL, q.Arguments...)
		queries = append(queries, q.SQL)
	}
	results := &bufferedBatch{queued: b.QueuedQueries}
	results.failure = t.run(ctx, func(ctx context.Context, tx pgx.Tx, _ *txsession.Session) error {
		return results.read(tx.SendBatch(ctx, &plain))
	}, queries...)
	if results.failure != nil && len(results.rows) == 0 {
		return pgx.FailedBatchResults(b, results.failure)
	}
	return results
}

func (t *sharedTx) CopyFrom(ctx context.Context, table pgx.Identifier, columns []string, rows pgx.CopyFromSource) (n int64, err error) {
	err = t.run(ctx, func(ctx context.Context, tx pgx.Tx, s *txsession.Session) (err error) {
		n, err = tx.CopyFrom(ctx, table, columns, copySource{rows, s})
		return err
	}, "INSERT INTO "+table.Sanitize()) // it has the effects of that statement
	return n, err
}

// copySource marks the calls of the application's source as callouts.
type copySource struct {
	pgx.CopyFromSource

	session *txsession.Session
}

func (c copySource) Next() (more bool) {
	c.session.Callout(func() { more = c.CopyFromSource.Next() })
	return more
}

func (c copySource) Values() (values []any, err error) {
	c.session.Callout(func() { values, err = c.CopyFromSource.Values() })
	return values, err
}

func (t *sharedTx) Prepare(ctx context.Context, name, query string) (prepared *pgconn.StatementDescription, err error) {
	err = t.run(ctx, func(ctx context.Context, tx pgx.Tx, _ *txsession.Session) (err error) {
		prepared, err = tx.Prepare(ctx, name, query)
		return err
	})
	return prepared, err
}

// LargeObjects sets the savepoint first. The result's statements do not take turns with others.
func (t *sharedTx) LargeObjects() (objects pgx.LargeObjects) {
	err := t.expose(func(tx pgx.Tx) { objects = tx.LargeObjects() })
	if err != nil {
		var b pgx.Batch
		b.BeginTx(pgx.TxOptions{})
		return pgx.FailedBatchResults(&b, err).Tx().LargeObjects() // of a closed transaction
	}
	return objects
}

// Conn is like LargeObjects. After the end of the transaction it returns the connection all the same, as pgx does.
func (t *sharedTx) Conn() *pgx.Conn {
	var raw *pgx.Conn
	if t.expose(func(tx pgx.Tx) { raw = tx.Conn() }) != nil {
		return t.real().tx.Conn()
	}
	return raw
}

func (t *sharedTx) expose(f func(pgx.Tx)) error {
	ctx := context.Background() //nolint:forbidigo // the methods of pgx.Tx have no context
	return t.run(ctx, func(_ context.Context, tx pgx.Tx, _ *txsession.Session) error {
		f(tx)
		return nil
	}, anyStatement)
}

func (t *sharedTx) Begin(ctx context.Context) (pgx.Tx, error) { return t.nest(ctx, sql.LevelDefault) }

func (t *sharedTx) nest(ctx context.Context, level sql.IsolationLevel) (pgx.Tx, error) {
	nested, err := t.scope.Begin(ctx, level, nil)
	if err != nil {
		return nil, err
	}
	return &sharedTx{nested}, nil
}

func (t *sharedTx) Commit(ctx context.Context) error {
	if err := ctx.Err(); err != nil { // a real transaction would not commit either
		_ = t.scope.Rollback(ctx) // a failure stays with the whole transaction
		return err
	}
	return closedError(t.scope.Commit(ctx))
}

func (t *sharedTx) Rollback(ctx context.Context) error { return closedError(t.scope.Rollback(ctx)) }

// closedError returns the error that callers expect from a deferred Rollback.
func closedError(err error) error {
	if errors.Is(err, txsession.ErrEnded) {
		return pgx.ErrTxClosed
	}
	return err
}

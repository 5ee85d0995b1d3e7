package pgxstore

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/capbus/gocap/internal/sqltx/database/sqlkind"
	"github.com/capbus/gocap/internal/sqltx/tx/ctxtx"
	"github.com/capbus/gocap/internal/sqltx/tx/nativetx"
	"github.com/capbus/gocap/internal/sqltx/tx/txsession"
	"github.com/capbus/gocap/storage/gormstore"
)

// Pool is a pool for repositories, and for the code that sqlc generates for pgx. A statement on it runs in the
// transaction of its context: a handler's inbox transaction, which the first statement begins, or that of
// Bus.JoinTx or cap.ContextWithTx. Without one, or with cap.NoTx, it runs on the store's pool.
//
// In a context's transaction, statements run one at a time, and the rows of each are read into memory first, up
// to 64 MiB. A statement fails if that transaction has ended or belongs to another pool. See
// docs/repositories.md. A Pool is safe for concurrent use.
type Pool struct {
	d   *driver
	err error // why it cannot be used
}

// ContextPool returns the Pool of a store from New. With any other store, all its methods return an error.
func ContextPool(store *gormstore.Store) *Pool {
	if store != nil {
		if err := store.Validate(); err != nil {
			return &Pool{err: err}
		}
		if d, ok := nativetx.Of(store.DB()).(*driver); ok {
			return &Pool{d: d}
		}
	}
	return &Pool{err: errors.New("pgxstore: ContextPool needs a store from pgxstore.New; with another one, use its ContextSQLDB")}
}

// runner has the statements of both a pool and a transaction.
type runner interface {
	Exec(ctx context.Context, query string, args ...any) (pgconn.CommandTag, error)
	Query(ctx context.Context, query string, args ...any) (pgx.Rows, error)
	QueryRow(ctx context.Context, query string, args ...any) pgx.Row
	SendBatch(ctx context.Context, b *pgx.Batch) pgx.BatchResults
	CopyFrom(ctx context.Context, table pgx.Identifier, columns []string, rows pgx.CopyFromSource) (int64, error)
}

// target returns a *sharedTx, or the real pool. queries are the texts that will run on it, if they are known.
func (p *Pool) target(ctx context.Context, queries ...string) (runner, error) {
	if p.err != nil {
		return nil, p.err
	}
	scope, found, err := txsession.FromContext(ctxtx.AllowReads(ctx, sqlkind.Postgres, queries...), p.d.joinable)
	if !found {
		return p.d.pool, nil
	}
	return &sharedTx{scope}, err
}

// Exec is like that of pgxpool.Pool.
func (p *Pool) Exec(ctx context.Context, query string, args ...any) (pgconn.CommandTag, error) {
	on, err := p.target(ctx, query)
	if err != nil {
		return pgconn.CommandTag{}, err
	}
	return on.Exec(ctx, query, args...)
}

// Query is like that of pgxpool.Pool.
func (p *Pool) Query(ctx context.Context, query string, args ...any) (pgx.Rows, error) {
	on, err := p.target(ctx, query)
	if err != nil {
		return failedResults(err).Query()
	}
	return on.Query(ctx, query, args...)
}

// QueryRow is like that of pgxpool.Pool.
func (p *Pool) QueryRow(ctx context.Context, query string, args ...any) pgx.Row {
	on, err := p.target(ctx, query)
	if err != nil {
		return failedResults(err).QueryRow()
	}
	return on.QueryRow(ctx, query, args...)
}

// SendBatch is like that of pgxpool.Pool.
func (p *Pool) SendBatch(ctx context.Context, b *pgx.Batch) pgx.BatchResults {
	queries := make([]string, b.Len())
	for i, queued := range b.QueuedQueries {
		queries[i] = queued.SQL
	}
	on, err := p.target(ctx, queries...)
	if err != nil {
		return pgx.FailedBatchResults(b, err)
	}
	return on.SendBatch(ctx, b)
}

// CopyFrom is like that of pgxpool.Pool. In a context's transaction, a statement that rows waits for fails.
func (p *Pool) CopyFrom(ctx context.Context, table pgx.Identifier, columns []string, rows pgx.CopyFromSource) (int64, error) {
	on, err := p.target(ctx)
	if err != nil {
		return 0, err
	}
	return on.CopyFrom(ctx, table, columns, rows)
}

// Begin is BeginTx without options.
func (p *Pool) Begin(ctx context.Context) (pgx.Tx, error) { return p.BeginTx(ctx, pgx.TxOptions{}) }

// BeginTx makes a savepoint in the context's transaction, or else begins a transaction. cap.Publish accepts
// both. For a savepoint, it fails if IsoLevel is stricter than the transaction's, and ignores the other options.
func (p *Pool) BeginTx(ctx context.Context, options pgx.TxOptions) (pgx.Tx, error) {
	on, err := p.target(ctx)
	if err != nil {
		return nil, err
	}
	level := txsession.Level(string(options.IsoLevel))
	if shared, ok := on.(*sharedTx); ok {
		return shared.nest(ctx, level)
	}
	inner, err := p.d.pool.BeginTx(ctx, options)
	if err != nil {
		return nil, err
	}
	tx := &poolTx{Tx: inner, d: p.d, withoutContext: !ctxtx.From(ctx).Declined && options.AccessMode != pgx.ReadOnly}
	tx.session = txsession.Own(context.WithoutCancel(ctx), tx, level) // in pgx, the context bounds only BEGIN
	return tx, nil
}

// joinable returns the scope of a context's transaction.
func (d *driver) joinable(tx any) (scope txsession.Scope, err error) {
	c, ok, err := d.Bind(tx)
	if err != nil {
		return scope, err
	}
	if ok {
		scope = c.(txsession.Scoped).TxScope()
	}
	if !ok || !d.Serves(scope) {
		return scope, txsession.ErrForeign
	}
	return scope, nil
}

// Serves implements nativetx.Driver. A transaction of pgx does not show its pool, so its address must do.
func (d *driver) Serves(scope txsession.Scope) bool {
	switch tx := scope.Key.(type) {
	case *transaction:
		return tx.d.pool == d.pool
	case *poolTx:
		return tx.d.pool == d.pool
	case pgx.Tx:
		if raw := tx.Conn(); raw != nil {
			theirs := raw.Config()
			ours := d.cfg.ConnConfig
			return theirs.Host == ours.Host && theirs.Port == ours.Port && theirs.Database == ours.Database
		}
	}
	return false
}

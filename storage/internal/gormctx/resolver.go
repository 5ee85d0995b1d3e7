package gormctx

import (
	"context"
	"database/sql"
	"errors"

	"gorm.io/gorm"

	"github.com/capbus/gocap/internal/sqltx/tx/ctxtx"
	"github.com/capbus/gocap/internal/sqltx/tx/txsession"
)

// resolverName is that of the callbacks with which the plugin dbresolver chooses a statement's pool.
const resolverName = "gorm:db_resolver"

// sourceDraws is enough to see all default sources of dbresolver, which shows only a random one at a time.
const sourceDraws = 256

// wrapResolver corrects dbresolver's choice as soon as it is made, because the next plugin may hide the pool in a wrapper.
// That also makes Clauses(dbresolver.Write).Begin a savepoint: Begin runs no callback, but the clause
// calls the plugin's own by name. It returns false if there is nothing new to wrap.
func (k *keeper) wrapResolver() (bool, error) {
	const marker = "gocap:resolver_wrapped"
	c := k.root.Callback()
	if c.Query().Get(resolverName) == nil || c.Query().Get(marker) != nil {
		return false, nil
	}
	k.unwrapped = c.Create().Get(resolverName)
	wrap := func(first placement, resolve, correct func(*gorm.DB)) error {
		if resolve == nil {
			return nil
		}
		return first.Replace(resolverName, func(db *gorm.DB) {
			resolve(db)
			correct(db)
		})
	}
	return true, errors.Join(
		wrap(c.Create().Before("*"), c.Create().Get(resolverName), k.keepOnHandle),
		wrap(c.Update().Before("*"), c.Update().Get(resolverName), k.keepOnHandle),
		wrap(c.Delete().Before("*"), c.Delete().Get(resolverName), k.keepOnHandle),
		wrap(c.Query().Before("*"), c.Query().Get(resolverName), k.correctChoice),
		wrap(c.Row().Before("*"), c.Row().Get(resolverName), k.keepOnHandle),
		wrap(c.Raw().Before("*"), c.Raw().Get(resolverName), k.keepOnHandle),
		c.Query().Register(marker, func(*gorm.DB) {}),
	)
}

// correctChoice returns a query to the pool that follows the context, after a plugin such as dbresolver has chosen another.
// The session may still get another context, so it refuses nothing yet.
func (k *keeper) correctChoice(db *gorm.DB) {
	handle := handleOf(db)
	if handle == nil {
		return
	}
	pool := unprepared(db.Statement.ConnPool)
	chosen, isPool := pool.(*sql.DB)
	switch {
	case k.isPlain(pool): // the context may still follow, and without a transaction the handle runs on the plain pool
		db.Statement.ConnPool = handle
	case isPool && ctxtx.From(db.Statement.Context).Tx != nil && k.checkSource(db, handle) == nil:
		db.Statement.ConnPool = handle
	case isPool && chosen != handle:
		db.Statement.ConnPool = undecidedPool{DB: chosen, keeper: k, session: db, handle: handle}
	}
}

// sourceChooser returns dbresolver's own callback for writes, or nil.
func (k *keeper) sourceChooser() func(*gorm.DB) {
	if k.unwrapped != nil {
		return k.unwrapped
	}
	return k.root.Callback().Create().Get(resolverName)
}

// undecidedPool is dbresolver's choice for a session that may still get a context with a transaction.
// keepOnHandle removes it, so it runs a statement only from within another plugin's wrapper.
type undecidedPool struct {
	*sql.DB

	keeper  *keeper
	session *gorm.DB
	handle  *sql.DB
}

// GetDBConn implements gorm.GetDBConnector.
func (p undecidedPool) GetDBConn() (*sql.DB, error) { return p.DB, nil }

// BeginTx implements gorm.TxBeginner. It joins the context's transaction if that is in the session's database.
func (p undecidedPool) BeginTx(ctx context.Context, opts *sql.TxOptions) (*sql.Tx, error) {
	if ctxtx.From(ctx).Tx == nil {
		return p.DB.BeginTx(ctx, opts)
	}
	err := p.keeper.checkSource(p.session.WithContext(ctx), p.handle) // on a copy, because goroutines may share the session
	switch {
	case errors.Is(err, txsession.ErrForeign): // keepOnHandle refuses its statements, unless they have NoTx
		return p.DB.BeginTx(ctx, opts)
	case err != nil:
		return nil, err
	}
	return p.handle.BeginTx(ctx, opts)
}

// poolFor returns the pool for a statement, and the context with which to run it there. With that context, the handle
// refuses a statement that may not join the transaction of ctx.
func (p undecidedPool) poolFor(ctx context.Context) (*sql.DB, context.Context) {
	if ctxtx.From(ctx).Tx == nil {
		return p.DB, ctx
	}
	if err := p.keeper.checkSource(p.session.WithContext(ctx), p.handle); err != nil {
		return p.handle, refusing(ctx, err)
	}
	return p.handle, ctx
}

// ExecContext implements gorm.ConnPool.
func (p undecidedPool) ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error) {
	pool, ctx := p.poolFor(ctx)
	return pool.ExecContext(ctx, query, args...)
}

// QueryContext implements gorm.ConnPool.
func (p undecidedPool) QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error) {
	pool, ctx := p.poolFor(ctx)
	return pool.QueryContext(ctx, query, args...)
}

// QueryRowContext implements gorm.ConnPool.
func (p undecidedPool) QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row {
	pool, ctx := p.poolFor(ctx)
	return pool.QueryRowContext(ctx, query, args...)
}

// checkSource returns txsession.ErrForeign if dbresolver keeps the statement's table in another database than the store's.
func (k *keeper) checkSource(db *gorm.DB, handle *sql.DB) error {
	chooseSource := k.sourceChooser()
	if chooseSource == nil {
		return nil
	}
	sourceOf := func(db *gorm.DB) gorm.ConnPool {
		before := db.Statement.ConnPool
		defer func() { db.Statement.ConnPool = before }()
		db.Statement.ConnPool = handle
		chooseSource(db)
		return unprepared(db.Statement.ConnPool)
	}
	source := sourceOf(db)
	if source == handle || k.isPlain(source) {
		return nil
	}
	withoutTable := db.Session(&gorm.Session{NewDB: true, Initialized: true})
	for range sourceDraws {
		if sourceOf(withoutTable) == source {
			return k.sources.compare(db.Statement.Context, db.Name(), handle, source, inTransaction)
		}
	}
	return txsession.ErrForeign
}

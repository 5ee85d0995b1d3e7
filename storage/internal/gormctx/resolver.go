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

// wrapResolver makes Clauses(dbresolver.Write).Begin a savepoint. Begin runs no callback, but the clause
// calls the plugin's own by name. It returns false if there is nothing new to wrap.
func (k keeper) wrapResolver() (bool, error) {
	const marker = "gocap:resolver_wrapped"
	queries := k.root.Callback().Query()
	resolve := queries.Get(resolverName)
	if resolve == nil || queries.Get(marker) != nil {
		return false, nil
	}
	wrapped := func(db *gorm.DB) {
		resolve(db)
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
	return true, errors.Join(queries.Before("*").Replace(resolverName, wrapped), queries.Register(marker, func(*gorm.DB) {}))
}

// undecidedPool is dbresolver's choice for a session that may still get a context with a transaction.
type undecidedPool struct {
	*sql.DB

	keeper  keeper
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

// checkSource returns txsession.ErrForeign if dbresolver keeps the statement's table in another database than the store's.
func (k keeper) checkSource(db *gorm.DB, handle *sql.DB) error {
	chooseSource := db.Callback().Create().Get(resolverName)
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

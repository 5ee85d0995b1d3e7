package gormtracker

import (
	"cmp"
	"context"
	"database/sql"
	"errors"

	"gorm.io/gorm"

	"github.com/capbus/gocap/internal/sqltx/tx/ctxpool"
	"github.com/capbus/gocap/internal/sqltx/tx/ctxtx"
	"github.com/capbus/gocap/internal/sqltx/tx/gormgiven"
	"github.com/capbus/gocap/internal/sqltx/tx/mysqlrules"
	"github.com/capbus/gocap/internal/sqltx/tx/txsession"
)

// ownTx is a transaction of the tracker's own. The function of Once gets it only through a session, which refuses
// what would commit the key without the writes, or the writes without the key.
type ownTx struct {
	db     *gorm.DB // on given
	given  *ctxpool.Given
	commit func() error
	undo   func() error
}

func (t *Tracker) begin(ctx context.Context) (*ownTx, error) {
	ctx = ctxtx.ForTxOf(ctxtx.Without(ctx), nil) // on ContextDB, a savepoint would lose the key
	rules, err := t.rules(ctx)
	if err != nil {
		return nil, err
	}
	db := t.db.Session(&gorm.Session{NewDB: true, Context: ctx}).Begin()
	begun, err := txOf(db)
	if err != nil {
		return nil, cmp.Or(db.Error, err)
	}
	own := &ownTx{db: db}
	scope, shared, err := own.watch(ctx, begun, rules)
	if err == nil {
		own.given, err = ctxpool.Give(ctx, scope, shared, func() ctxpool.Backend { return t.backend(rules) })
	}
	if err != nil {
		return nil, errors.Join(err, own.undo())
	}
	gormgiven.Use(db, own.given.Tx)
	return own, nil
}

// watch sets commit and undo, and returns the scope of the transaction. On ContextDB that has a session already, and
// watch also returns its pool.
func (o *ownTx) watch(ctx context.Context, begun txConn, rules txsession.Rules) (scope txsession.Scope, shared *sql.DB, err error) {
	std, _ := begun.(*sql.Tx)
	if pool, _ := o.db.DB(); std != nil && ctxtx.FollowsContext(pool) {
		o.commit = std.Commit
		o.undo = std.Rollback
		scope, _, err = ctxpool.ScopeOf(std)
		if session := txsession.Owned(scope.Key); session != nil {
			session.SeeAll()
		}
		return scope, pool, err
	}
	scope = txsession.Scope{Key: o, Conn: begun, Rules: rules}
	if std != nil {
		scope.Key = std // a store then recognizes its pool
	}
	session := txsession.Own(ctx, scope.Key, sql.LevelDefault)
	session.SeeAll()
	o.commit = func() error { return session.Commit(ctx, begun.Commit, begun.Rollback) }
	o.undo = func() error { return session.Rollback(ctx, begun.Rollback) }
	return scope, nil, nil
}

// Commit commits the transaction, unless the session has found that it must not.
func (o *ownTx) Commit(ctx context.Context) error {
	o.given.TakeBack(ctx)
	return o.commit()
}

// Rollback rolls the transaction back.
func (o *ownTx) Rollback(ctx context.Context) error {
	o.given.TakeBack(ctx)
	return o.undo()
}

func (t *Tracker) rules(ctx context.Context) (txsession.Rules, error) {
	switch t.db.Name() {
	case "sqlite":
		return txsession.SQLite{}, nil
	case "mysql":
		err := t.found.prober.LearnServer(ctx, t.pool)
		return mysqlrules.Of(&t.found.prober), err
	}
	return txsession.Postgres{}, nil
}

// backend is that of the pool which the DB method of an ownTx returns.
func (t *Tracker) backend(rules txsession.Rules) ctxpool.Backend {
	return ctxpool.Backend{
		Pool: t.pool, Syntax: rules.Syntax(),
		Begin: func(context.Context, *sql.TxOptions) (ctxpool.Tx, error) { return nil, errors.ErrUnsupported },
		Bind:  func(any) (txsession.Scope, error) { return txsession.Scope{}, txsession.ErrForeign },
	}
}

package ctxpool

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"sync/atomic"

	"github.com/capbus/gocap/internal/sqltx/tx/commitguard"
	"github.com/capbus/gocap/internal/sqltx/tx/txsession"
	"github.com/capbus/gocap/internal/util/await"
)

// Given is what application code gets instead of a real transaction that gocap has begun. Each of its statements
// passes through the session, and its Commit or Rollback only makes the real transaction fail.
type Given struct {
	Tx *sql.Tx

	ctx   context.Context //nolint:containedctx // it bounds the transaction
	scope txsession.Scope
	own   *sql.DB // the pool of Tx, if that was opened for it
	used  atomic.Bool
	ended atomic.Bool
}

type givenKey struct{}

// Give returns the Given for a transaction that ends with ctx. The caller calls TakeBack before it ends that.
//
// Tx is begun on shared, so that it accepts the statements that were prepared there. If that is nil, closed or has a
// limit, under which transactions could take all its connections, Tx gets a pool of its own for the backend.
func Give(ctx context.Context, scope txsession.Scope, shared *sql.DB, backend func() Backend) (_ *Given, err error) {
	scope.Given = true
	g := &Given{ctx: ctx, scope: scope}
	begin := context.WithValue(ctx, givenKey{}, g)
	if shared != nil && len(Risks(shared)) == 0 {
		if g.Tx, err = shared.BeginTx(begin, nil); err == nil {
			return g, nil
		}
	}
	g.own = Open(backend())
	if g.Tx, err = g.own.BeginTx(begin, nil); err != nil {
		_ = g.own.Close() // it has no connection
		return nil, err
	}
	return g, nil
}

// IsOpen reports whether Tx still takes statements.
func (g *Given) IsOpen() bool { return !g.ended.Load() && g.ctx.Err() == nil }

// TakeBack ends Tx, which closes its rows and statements. It waits for a running statement until ctx ends.
// It may be called repeatedly, and g may be nil.
func (g *Given) TakeBack(ctx context.Context) {
	if g == nil {
		return
	}
	end := func() {
		_ = g.Tx.Rollback() // it fails only if Tx has ended
		if g.own != nil {
			_ = g.own.Close() // its connections hold nothing
		}
	}
	g.ended.Store(true)
	if g.used.Load() { // a goroutine of the application may still wait for a reply
		await.Done(ctx, 0, end)
	} else {
		end()
	}
}

// target returns the scope for a statement.
func (g *Given) target() (*txsession.Scope, error) {
	g.used.Store(true)
	if g.ended.Load() {
		return nil, sql.ErrTxDone
	}
	return &g.scope, nil
}

// noteEnd is called for the Commit or Rollback of Tx, also by TakeBack and at the end of the context.
func (g *Given) noteEnd() {
	if !g.ended.Swap(true) && g.ctx.Err() == nil {
		g.scope.Fail(g.ctx, commitguard.ErrRefused)
	}
}

// stream runs a query whose rows are not read into memory.
func (g *Given) stream(ctx context.Context, r read, args []any) (driver.Rows, error) {
	scope, err := g.target()
	if err != nil {
		return nil, err
	}
	rows := &streamedRows{}
	rows.describer = rows.describe
	rows.check, err = scope.Stream(ctx, r.text, args, func(ctx context.Context, args []any) (hasOpenRows bool, err error) {
		if err := rows.open(ctx, scope.Conn, r, args); err != nil {
			return false, err
		}
		return rows.readAhead()
	})
	return rows, final(err)
}

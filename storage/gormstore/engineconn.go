package gormstore

import (
	"context"
	"database/sql"
	"sync/atomic"

	"github.com/capbus/gocap/internal/bridge/startctx"
	"github.com/capbus/gocap/internal/sqltx/pool/connlimit"
	"github.com/capbus/gocap/internal/sqltx/pool/keptconn"
)

// engineKeeper keeps connections for the engines' statements.
type engineKeeper struct {
	*keptconn.Keeper[*sql.Conn]

	// The hooks of a native pool may need the values of a bus's start, so an acquisition gets those of the latest caller.
	native bool
	caller atomic.Pointer[startctx.Values]
}

func newEngineKeeper(pool keptconn.Pool[*sql.Conn], native bool) *engineKeeper {
	k := &engineKeeper{native: native}
	if native {
		acquire := pool.Acquire
		pool.Acquire = func(ctx context.Context) (*sql.Conn, error) { return acquire(k.caller.Load().Apply(ctx)) }
	}
	k.Keeper = keptconn.New(pool)
	return k
}

// engineConn is a kept connection for one statement or transaction of the engines.
type engineConn struct {
	*keptconn.Conn[*sql.Conn]

	trouble *trouble
	unwatch func() // nil if no other store has used the pool
}

// keepsFor reports whether the pool is full and ctx is that of a bus's background work.
func (k *keptConns) keepsFor(ctx context.Context) bool {
	return connlimit.InBus(ctx) && k.engines != nil && k.engines.Wanted()
}

// takeForEngine returns nil if the statement should use the pool as usual.
func (k *keptConns) takeForEngine(ctx context.Context) (*engineConn, error) {
	if !k.keepsFor(ctx) {
		return nil, nil
	}
	shared := k.joined.Load() > 1
	keeper := k.engines
	if shared && k.trouble.exists() {
		keeper = k.troubled
	}
	if keeper.native {
		values := k.startValues(ctx)
		keeper.caller.Store(values)
		ctx = values.Apply(ctx)
	}
	c, err := keeper.Take(ctx)
	switch {
	case err != nil && keeper.native && ctx.Err() == nil: // a hook may have refused another caller
		return nil, nil
	case err != nil:
		return nil, err
	case c == nil: // the reset has failed
		k.trouble.lose()
		return nil, nil
	case !shared:
		return &engineConn{Conn: c, trouble: &k.trouble}, nil
	}
	return &engineConn{Conn: c, trouble: &k.trouble, unwatch: k.trouble.watch(c)}, nil
}

// startValues returns the values of a bus's start. The context of a probe or of Stop does not derive from that,
// so it gets those that the store has last seen.
func (k *keptConns) startValues(ctx context.Context) *startctx.Values {
	if values := startctx.Of(ctx); values != nil {
		k.started.Store(values)
		return values
	}
	if values := k.started.Load(); values != nil {
		return values
	}
	return startctx.New(ctx)
}

// Return ends the use. It must be called once.
func (c *engineConn) Return(sound bool) {
	if !sound {
		c.trouble.lose()
	}
	if c.unwatch != nil {
		c.unwatch()
	}
	c.Conn.Return(sound)
}

package gormstore

import (
	"context"
	"database/sql"
	"sync/atomic"
	"time"

	"github.com/capbus/gocap/internal/sqltx/connlimit"
	"github.com/capbus/gocap/internal/sqltx/keptconn"
	"github.com/capbus/gocap/internal/sqltx/txlimit"
)

// A store is troubled while maxBlocked of its uses have lasted blockedAfter, and for troubledFor after it has lost a
// kept connection. It would otherwise use up the connections of the other stores on its pool.
const (
	maxBlocked   = 2
	blockedAfter = 500 * time.Millisecond
	troubledFor  = txlimit.MaxHold
)

// engineKeeper keeps connections for the engines' statements.
type engineKeeper struct {
	*keptconn.Keeper[*sql.Conn]

	// A hook of a native pool may fail without the values of a context, so an acquisition gets those of the latest caller.
	native bool
	caller atomic.Pointer[context.Context]
}

func newEngineKeeper(pool keptconn.Pool[*sql.Conn], native bool) *engineKeeper {
	k := &engineKeeper{native: native}
	if acquire := pool.Acquire; native {
		pool.Acquire = func(ctx context.Context) (*sql.Conn, error) {
			withValues, cancel := context.WithCancel(context.WithoutCancel(*k.caller.Load()))
			defer cancel()
			defer context.AfterFunc(ctx, cancel)()
			return acquire(withValues) //nolint:contextcheck // it ends with ctx
		}
	}
	k.Keeper = keptconn.New(pool)
	return k
}

// engineConn is a kept connection for one statement or transaction of the engines.
type engineConn struct {
	*keptconn.Conn[*sql.Conn]

	store   *keptConns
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
	if shared && k.isTroubled() {
		keeper = k.troubled
	}
	if keeper.native {
		keeper.caller.Store(new(ctx))
	}
	c, err := keeper.Take(ctx)
	switch {
	case err != nil && keeper.native && ctx.Err() == nil: // a hook may have refused another caller
		return nil, nil
	case err != nil:
		return nil, err
	case c == nil: // the reset has failed
		k.lost.Store(new(time.Now()))
		return nil, nil
	case !shared:
		return &engineConn{Conn: c, store: k}, nil
	}
	return &engineConn{Conn: c, store: k, unwatch: k.watch(c)}, nil
}

func (k *keptConns) isTroubled() bool {
	lost := k.lost.Load()
	return k.blocked.Load() >= maxBlocked || lost != nil && time.Since(*lost) < troubledFor
}

// watch counts the use of c against its store instead of its keeper, from blockedAfter until unwatch is called.
func (k *keptConns) watch(c *keptconn.Conn[*sql.Conn]) (unwatch func()) {
	setAside := make(chan func(), 1)
	timer := time.AfterFunc(blockedAfter, func() {
		k.blocked.Add(1)
		setAside <- c.SetAside()
	})
	return func() {
		if !timer.Stop() {
			resume := <-setAside
			resume()
			k.blocked.Add(-1)
		}
	}
}

// Return ends the use. It must be called once.
func (c *engineConn) Return(sound bool) {
	if !sound {
		c.store.lost.Store(new(time.Now()))
	}
	if c.unwatch != nil {
		c.unwatch()
	}
	c.Conn.Return(sound)
}

package gormstore

import (
	"context"
	"database/sql"
	"time"

	"github.com/capbus/gocap/internal/sqltx/connlimit"
	"github.com/capbus/gocap/internal/sqltx/keptconn"
)

// A store whose statements wait for a lock must not use up the connections that all stores on its pool keep.
const (
	// blockedAfter is how long a use lasts before it counts against its store instead of the kept connections.
	blockedAfter = 500 * time.Millisecond
	// maxBlocked is the number of such uses from which a store's further statements wait in the pool's queue.
	maxBlocked = 2
)

// engineConn is a kept connection for one statement or transaction of the engines.
type engineConn struct {
	*keptconn.Conn[*sql.Conn]

	unwatch func() // nil if no other store has used the pool
}

// takeForEngine returns nil unless the pool is full and ctx is that of a bus's background work.
func (k *keptConns) takeForEngine(ctx context.Context) (*engineConn, error) {
	if !connlimit.InBus(ctx) || k.engines == nil || k.blocked.Load() >= maxBlocked {
		return nil, nil
	}
	if k.caller != nil {
		k.caller.Store(new(ctx))
	}
	c, err := k.engines.Take(ctx)
	if c == nil {
		return nil, err
	}
	if k.joined.Load() == 1 {
		return &engineConn{Conn: c}, nil
	}
	return &engineConn{Conn: c, unwatch: k.watch(c)}, nil
}

// watch counts the use of c as blocked from blockedAfter until unwatch is called.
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
	if c.unwatch != nil {
		c.unwatch()
	}
	c.Conn.Return(sound)
}

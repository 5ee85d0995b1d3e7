// Package idletrim returns the connections of a burst to the server, which other services share. A short idle time
// would do that too, but would keep closing the connections that steady traffic needs only now and then.
package idletrim

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// calmSeconds is how long the load must stay below its peak. The connections that were not used in that time are closed.
	calmSeconds = 10
	// connectionLoad is the load of a new or an occupied connection, so that a few slow statements are a burst too.
	connectionLoad = 10
	// noise is the load by which the seconds of an idle bus differ.
	noise = 10
)

// Connector opens connections, and counts how often the pool has taken one of them again.
type Connector interface {
	driver.Connector
	Reuses() int64
}

// Open returns a pool that closes a connection after idleTime without use, and sooner once its load has halved.
// The latter needs a Connector.
func Open(c driver.Connector, idleTime time.Duration) *sql.DB {
	counting, ok := c.(Connector)
	if !ok {
		db := sql.OpenDB(c)
		db.SetConnMaxIdleTime(idleTime)
		return db
	}
	w := &watcher{Connector: counting, closed: make(chan struct{})}
	db := sql.OpenDB(w)
	db.SetConnMaxIdleTime(idleTime)
	w.running.Go(func() { w.run(db, idleTime) })
	return db
}

type watcher struct {
	Connector

	opened  atomic.Int64
	closed  chan struct{}
	running sync.WaitGroup
}

// Connect implements driver.Connector.
func (w *watcher) Connect(ctx context.Context) (driver.Conn, error) {
	w.opened.Add(1)
	return w.Connector.Connect(ctx)
}

// Close is called once, by the pool's Close.
func (w *watcher) Close() error {
	close(w.closed)
	w.running.Wait()
	if closer, ok := w.Connector.(io.Closer); ok {
		return closer.Close()
	}
	return nil
}

func (w *watcher) run(db *sql.DB, idleTime time.Duration) {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	var recent [calmSeconds]int64
	var peak, reuses int64
	inUse := 0
	trimming := false
	for second := 0; ; second++ {
		select {
		case <-tick.C:
		case <-w.closed:
			return
		}
		if trimming {
			db.SetConnMaxIdleTime(idleTime)
		}
		before := reuses
		reuses = w.Reuses()
		wereInUse := inUse
		inUse = db.Stats().InUse
		occupied := max(min(wereInUse, inUse)-1, 0) // heartbeats keep one
		load := reuses - before + connectionLoad*(w.opened.Swap(0)+int64(occupied))
		recent[second%calmSeconds] = load
		peak = max(peak, load)
		calm := slices.Max(recent[:])
		if trimming = peak > 2*calm+noise; trimming {
			peak = calm
			shortenIdleTime(db)
		}
	}
}

// shortenIdleTime makes the pool close the unused connections at once. If its Close has just begun, database/sql
// panics with a send on a closed channel, and nothing tells that beforehand. No lock stays held.
func shortenIdleTime(db *sql.DB) {
	defer func() { _ = recover() }()
	db.SetConnMaxIdleTime((calmSeconds - 1) * time.Second)
}

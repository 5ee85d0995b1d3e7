package gormstore

import (
	"context"
	"database/sql"
	"sync/atomic"

	"github.com/capbus/gocap/internal/sqltx/keptconn"
	"github.com/capbus/gocap/storage/internal/perpool"
)

// keepers keep connections for all stores on one pool. With a pair for each store, several buses could keep a
// whole pool idle. The zero value keeps none.
type keepers struct {
	engines, handlers *keptconn.Keeper[*sql.Conn]

	// servesHandlers reports keptConns.forHandlers of the first store. A store that is created at a peak sees no idle connection.
	servesHandlers func() bool
	// joined counts the stores, including those that are closed by now.
	joined *atomic.Int64
	// caller is the context of the engines' latest use. It is nil unless the pool is a driver's own.
	caller *atomic.Pointer[context.Context]
}

var sharedKeepers perpool.Values[sql.DB, keepers] //nolint:gochecknoglobals // stores on one pool know nothing of each other

// joinKeepers gives a valid store on a database server the keepers of its pool. It is the last step of New,
// because other stores may call s.slots from then on.
func (s *Store) joinKeepers() {
	db := s.sqlDB
	if s.native != nil {
		db = s.native.SharedDB()
	}
	s.kept.keepers, s.kept.leave = sharedKeepers.Join(db, func() keepers {
		pool := keptconn.Pool[*sql.Conn]{
			Slots: s.slots, Acquire: db.Conn, Reset: resetSession, Valid: isValid,
			Release: func(c *sql.Conn) { _ = c.Close() }, // it fails only if the connection is closed already
		}
		k := keepers{servesHandlers: s.kept.forHandlers.Load, joined: new(atomic.Int64)}
		forEngines := pool
		if s.native != nil {
			k.caller = new(atomic.Pointer[context.Context])
			forEngines.Acquire = func(ctx context.Context) (*sql.Conn, error) { return connFor(ctx, *k.caller.Load(), db) }
		}
		pool.ForHandlers = true
		k.engines = keptconn.New(forEngines)
		k.handlers = keptconn.New(pool)
		return k
	})
	s.kept.joined.Add(1)
	if s.kept.servesHandlers() {
		s.kept.forHandlers.Store(true)
	}
}

// connFor takes a connection with the values of caller, because a hook of a pgx pool may fail without them.
func connFor(ctx, caller context.Context, db *sql.DB) (*sql.Conn, error) {
	acquiring, cancel := context.WithCancel(context.WithoutCancel(caller))
	defer cancel()
	defer context.AfterFunc(ctx, cancel)()
	return db.Conn(acquiring)
}

// Close implements io.Closer.
func (k keepers) Close() error {
	k.engines.Close()
	k.handlers.Close()
	return nil
}

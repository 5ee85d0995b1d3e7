package gormstore

import (
	"database/sql"
	"sync/atomic"

	"github.com/capbus/gocap/internal/sqltx/pool/keptconn"
	"github.com/capbus/gocap/storage/internal/perpool"
)

// keepers keep connections for all stores on one pool. With a set for each store, several buses could keep a
// whole pool idle. The zero value keeps none.
type keepers struct {
	engines  *engineKeeper
	troubled *engineKeeper // for the engines of the stores that would use up the connections of the others
	handlers *keptconn.Keeper[*sql.Conn]

	// servesHandlers reports keptConns.forHandlers of the first store. A store that is created at a peak sees no idle connection.
	servesHandlers func() bool
	// joined counts the stores, including those that are closed by now.
	joined *atomic.Int64
}

var sharedKeepers perpool.Values[sql.DB, keepers] //nolint:gochecknoglobals // stores on one pool know nothing of each other

// joinKeepers gives a valid store on a database server the keepers of its pool. It is the last step of New,
// because other stores may call s.slots from then on.
func (s *Store) joinKeepers() {
	db := s.sqlDB
	native := s.native != nil
	if native {
		db = s.native.SharedDB()
	}
	s.kept.keepers, s.kept.leave = sharedKeepers.Join(db, func() keepers {
		pool := keptconn.Pool[*sql.Conn]{
			Slots: s.slots, Acquire: db.Conn, Reset: resetSession, Valid: isValid,
			Release: func(c *sql.Conn) { _ = c.Close() }, // it fails only if the connection is closed already
		}
		occasional := pool
		occasional.ReturnsUnused = true
		return keepers{
			engines: newEngineKeeper(pool, native), troubled: newEngineKeeper(occasional, native), handlers: keptconn.New(occasional),
			servesHandlers: s.kept.forHandlers.Load, joined: new(atomic.Int64),
		}
	})
	s.kept.joined.Add(1)
	if s.kept.servesHandlers() {
		s.kept.forHandlers.Store(true)
	}
}

// Close implements io.Closer.
func (k keepers) Close() error {
	k.engines.Close()
	k.troubled.Close()
	k.handlers.Close()
	return nil
}

package gormstore

import (
	"database/sql"

	"github.com/capbus/gocap/internal/sqltx/keptconn"
	"github.com/capbus/gocap/storage/internal/perpool"
)

// keepers keep connections for all stores on one pool. With a pair for each store, several buses could keep a
// whole pool idle. The zero value keeps none.
type keepers struct {
	engines, handlers *keptconn.Keeper[*sql.Conn]

	// servesHandlers reports keptConns.forHandlers of the first store. A store that is created at a peak sees no idle connection.
	servesHandlers func() bool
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
		engines := keptconn.New(pool)
		pool.ForHandlers = true
		return keepers{engines: engines, handlers: keptconn.New(pool), servesHandlers: s.kept.forHandlers.Load}
	})
	if s.kept.servesHandlers() {
		s.kept.forHandlers.Store(true)
	}
}

// Close implements io.Closer.
func (k keepers) Close() error {
	k.engines.Close()
	k.handlers.Close()
	return nil
}

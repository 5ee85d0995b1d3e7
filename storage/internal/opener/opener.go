// Package opener holds what a package that opens a pool, such as postgres, tells gormstore about that pool.
package opener

import (
	"context"
	"database/sql"

	"github.com/capbus/gocap/internal/bridge/hidden"
)

// Field hides the Settings in a gormstore.Config.
type Field = hidden.Field[Settings]

// Settings describe a pool and its driver. The zero value is right for any pool of an application.
type Settings struct {
	// Unprepared, if set, is passed to the driver as the first argument of the store's own
	// statements. Package postgres sets pgx.QueryExecModeCacheDescribe, so that they are
	// planned for the current table sizes and need no session state.
	Unprepared any

	// Keeps, if set, reports whether connections currently retain prepared statements. If
	// so, the statements whose plans do not depend on table sizes ignore Unprepared.
	// It is called concurrently.
	Keeps func() bool

	// InTx, if set, is passed to the driver as the first argument of the statement that
	// records an outcome in a handler's transaction. Package postgres sets a
	// pgx.QueryRewriter, with which the connection can send that statement with COMMIT.
	InTx any

	// OffersEnd declares that the connections of the pool call txend.Offer.
	OffersEnd bool

	// SharesConnections declares that the pool prepares no connection for a tenant, so handlers may share them.
	// That is true of the pools that gocap opens on a server, and of no other.
	SharesConnections bool

	// WatchesTx declares that a connection refuses the commit of a transaction that has ended unseen.
	WatchesTx bool

	// Reconnect replaces the pool's connections. It is nil unless a hook can give new ones another user.
	Reconnect func()

	// Pooled reports whether the connections lead to a pooler. It is nil if the driver cannot tell.
	Pooled func() bool

	// Listen receives PostgreSQL's notifications on a connection outside the pool, as pglisten.Run does.
	// It is nil if the driver cannot do that, and requires Pooled.
	Listen func(ctx context.Context, channel string, notified func()) error
}

// SplitPool is the gorm.ConnPool of package sqlite, which has one connection for writes and others for reads.
// All of them cache prepared statements. A store finds it in the *gorm.DB, which several stores can share.
type SplitPool interface {
	// ReadPool returns the pool for the store's polls.
	ReadPool() *sql.DB
	// ReadsOn reports whether db has the read-only transactions.
	ReadsOn(db *sql.DB) bool
	// Urgent returns a context whose writes go to the front of the queue. The store uses it
	// for heartbeats, so that a busy application cannot make the lease expire.
	Urgent(ctx context.Context) context.Context
}

// Package nativetx connects gormstore and gormtracker, which import no driver, to transactions
// that a driver begins without database/sql.
package nativetx

import (
	"context"
	"database/sql"
	"sync"

	"gorm.io/gorm"

	"github.com/capbus/gocap/internal/sqltx/pool/txlimit"
	"github.com/capbus/gocap/internal/sqltx/tx/txsession"
)

// PluginName is the name under which a *gorm.DB carries its Driver.
const PluginName = "gocap:native"

// Driver is the driver's own pool, on which the *gorm.DB runs.
type Driver interface {
	gorm.Plugin

	// Begin starts a transaction, which is rolled back when ctx ends.
	Begin(ctx context.Context, level sql.IsolationLevel) (Tx, error)
	// Serves reports whether a transaction from Bind belongs to the pool.
	Serves(scope txsession.Scope) bool
	// Own returns the transaction from Begin that value is, or is nested in.
	Own(value any) (Tx, bool)
	// Bind is like a storage.TxBinder, for all transactions of the driver.
	Bind(value any) (c Conn, ok bool, err error)
	// MaxTx is storage.TxLimiter's.
	MaxTx() int
	// SharedPool identifies the pool to which that limit applies.
	SharedPool() txlimit.Pool
	// SharedDB returns a handle on the pool that all its stores have in common.
	SharedDB() *sql.DB
	// Exhausted reports whether all connections of the pool are in use.
	Exhausted() bool
	// DetectPooler finds out whether connections lead to a pooler such as PgBouncer. Until then,
	// the driver assumes that they do.
	// It asks through db, which need not wait behind requests while the pool is crowded.
	DetectPooler(ctx context.Context, db gorm.ConnPool) error

	// Heartbeat runs a statement even if the pool is exhausted, and returns how many rows it changed.
	Heartbeat(ctx context.Context, query string, args ...any) (int64, error)
	// CloseHeartbeat closes the connection of Heartbeat, until that is called again.
	CloseHeartbeat()
}

// Of returns the Driver of db, or nil.
func Of(db *gorm.DB) Driver {
	d, _ := db.Plugins[PluginName].(Driver)
	return d
}

// Conn runs the library's own statements in a transaction. It is comparable.
type Conn interface {
	gorm.ConnPool
	gorm.TxCommitter
}

// Tx is a transaction from Driver.Begin.
type Tx interface {
	Conn

	// Value returns the handle for application code.
	Value() any
	// BeginError is ahead.Beginner's.
	BeginError() error
	// OnEnd and TxValues are storage.EndNotifier's.
	OnEnd(f func(committed bool))
	TxValues() *sync.Map
	// Defer makes Commit send a statement first, in the same round trip. If the statement fails,
	// Commit rolls back and returns the result of explain. It may be called once.
	Defer(query string, args []any, explain func(error) error) error
}

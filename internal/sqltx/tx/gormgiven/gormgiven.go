// Package gormgiven puts a *gorm.DB on the transaction that package ctxpool gives to application code.
package gormgiven

import (
	"database/sql"
	"errors"
	"sync"

	"gorm.io/gorm"

	"github.com/capbus/gocap/internal/sqltx/database/mysqltx"
	"github.com/capbus/gocap/internal/sqltx/tx/ctxtx"
)

// Registering is held while gocap changes gorm's callbacks.
var Registering sync.Mutex //nolint:gochecknoglobals // stores and trackers may share a gorm.DB

// Use makes a session run its statements in tx. Register must have been called.
func Use(session *gorm.DB, tx *sql.Tx) {
	session.ConnPool = tx
	session.Statement.ConnPool = tx
	session.PrepareStmt = false // the statements in gorm's cache belong to the plain pool
}

// Register adds, once, a callback that keeps the later sessions of such a transaction from using that cache. On MySQL,
// it also keeps the queries of PrepareStmt prepared wherever gocap takes that cache away.
func Register(db *gorm.DB) error {
	Registering.Lock()
	defer Registering.Unlock()
	err := RegisterFirst(db, "gocap:unprepare", unprepare)
	if err == nil && db.PrepareStmt {
		err = RegisterFirst(db, "gocap:prepare_queries", prepareQueries)
	}
	return err
}

func prepareQueries(db *gorm.DB) {
	if db.Name() == "mysql" && db.Statement.Context != nil {
		db.Statement.Context = mysqltx.WithProtocol(db.Statement.Context, mysqltx.Prepared)
	}
}

// RegisterFirst puts a callback before all that exist, for each kind of statement, unless db has it. The caller holds Registering.
func RegisterFirst(db *gorm.DB, name string, f func(*gorm.DB)) error {
	c := db.Callback()
	if c.Raw().Get(name) != nil {
		return nil
	}
	return errors.Join(
		c.Create().Before("*").Register(name, f), c.Update().Before("*").Register(name, f), c.Delete().Before("*").Register(name, f),
		c.Query().Before("*").Register(name, f), c.Row().Before("*").Register(name, f), c.Raw().Before("*").Register(name, f),
	)
}

func unprepare(db *gorm.DB) {
	if db.PrepareStmt {
		prepareQueries(db)
	}
	cache, cached := db.Statement.ConnPool.(*gorm.PreparedStmtTX)
	if !cached {
		return
	}
	tx := cache.Tx
	for inner, ok := tx.(*gorm.PreparedStmtTX); ok; inner, ok = tx.(*gorm.PreparedStmtTX) {
		tx = inner.Tx
	}
	if std, ok := tx.(*sql.Tx); ok && ctxtx.FollowsContext(PoolOf(std)) {
		db.Statement.ConnPool = std
	}
}

// PoolOf returns the pool on which tx was begun.
func PoolOf(tx *sql.Tx) *sql.DB {
	pool, _ := (&gorm.DB{Config: &gorm.Config{ConnPool: tx}}).DB()
	return pool
}

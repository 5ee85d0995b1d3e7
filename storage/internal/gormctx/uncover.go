package gormctx

import (
	"context"
	"database/sql"
	"errors"

	"gorm.io/gorm"

	"github.com/capbus/gocap/internal/sqltx/tx/ctxtx"
	"github.com/capbus/gocap/internal/sqltx/tx/gormgiven"
)

// Uncover registers, once, a callback that must come before those of the application's plugins.
func Uncover(db *gorm.DB) error {
	gormgiven.Registering.Lock()
	defer gormgiven.Registering.Unlock()
	return gormgiven.RegisterFirst(db, "gocap:uncover", uncover)
}

var errCacheInWrapper = errors.New("gocap: a gorm plugin has hidden a session's PrepareStmt in a wrapper, so the statement could bypass " +
	"the context's transaction; add the plugin before the first call of ContextDB, or remove PrepareStmt")

// uncoveredKey marks the context of a statement from which uncover has removed gorm's cache. Its associations and hooks
// inherit both its pool and its context.
type uncoveredKey struct{}

// uncover removes gorm's cache of prepared statements, before a plugin can hide that in a wrapper. A plugin that was added
// later comes even before this callback, so its statement is refused.
func uncover(db *gorm.DB) {
	statement := db.Statement
	if _, cached := db.ConnPool.(*gorm.PreparedStmtDB); !cached || handleOf(db) == nil {
		return
	}
	switch pool := unprepared(statement.ConnPool).(type) {
	case *sql.DB, *sql.Tx:
		statement.ConnPool = pool
		statement.Context = context.WithValue(statement.Context, uncoveredKey{}, true)
	default:
		if ctxtx.From(statement.Context).Tx != nil && statement.Context.Value(uncoveredKey{}) == nil {
			_ = db.AddError(ctxtx.Refuse(statement.Context, errCacheInWrapper))
		}
	}
}

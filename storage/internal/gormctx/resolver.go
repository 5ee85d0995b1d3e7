package gormctx

import (
	"database/sql"
	"errors"

	"gorm.io/gorm"

	"github.com/capbus/gocap/internal/sqltx/ctxtx"
)

// resolverName is that of the callbacks with which the plugin dbresolver chooses a statement's pool.
const resolverName = "gorm:db_resolver"

// sourceDraws is enough to see all default sources of dbresolver, which shows only a random one at a time.
const sourceDraws = 256

// wrapResolver makes Clauses(dbresolver.Write).Begin a savepoint. Begin runs no callback, but the clause
// calls the plugin's own by name.
func (k keeper) wrapResolver() error {
	const marker = "gocap:resolver_wrapped"
	queries := k.root.Callback().Query()
	resolve := queries.Get(resolverName)
	if resolve == nil || queries.Get(marker) != nil {
		return nil
	}
	wrapped := func(db *gorm.DB) {
		resolve(db)
		handle := handleOf(db)
		pool := unprepared(db.Statement.ConnPool)
		_, isPool := pool.(*sql.DB)
		inTx := handle != nil && isPool && ctxtx.From(db.Statement.Context).Tx != nil
		// The context may still follow, and without a transaction the handle runs on the plain pool.
		if handle != nil && k.isPlain(pool) || inTx && k.hasDefaultSource(db, handle) {
			db.Statement.ConnPool = handle
		}
	}
	return errors.Join(queries.Before("*").Replace(resolverName, wrapped), queries.Register(marker, func(*gorm.DB) {}))
}

// hasDefaultSource returns false if dbresolver keeps the statement's table in another database.
func (k keeper) hasDefaultSource(db *gorm.DB, handle *sql.DB) bool {
	chooseSource := db.Callback().Create().Get(resolverName)
	if chooseSource == nil {
		return true
	}
	sourceOf := func(db *gorm.DB) gorm.ConnPool {
		before := db.Statement.ConnPool
		defer func() { db.Statement.ConnPool = before }()
		db.Statement.ConnPool = handle
		chooseSource(db)
		return unprepared(db.Statement.ConnPool)
	}
	source := sourceOf(db)
	if source == handle || k.isPlain(source) {
		return true
	}
	withoutTable := db.Session(&gorm.Session{NewDB: true, Initialized: true})
	for range sourceDraws {
		if sourceOf(withoutTable) == source {
			return true
		}
	}
	return false
}

package gormctx

import (
	"database/sql"
	"errors"

	"gorm.io/gorm"
	"gorm.io/gorm/schema"

	"github.com/capbus/gocap/internal/sqltx/database/sqlkind"
	"github.com/capbus/gocap/internal/sqltx/tx/ctxpool"
	"github.com/capbus/gocap/internal/sqltx/tx/ctxtx"
	"github.com/capbus/gocap/internal/sqltx/tx/gormgiven"
)

// Watch registers, once, the callbacks that every store needs.
func Watch(db *gorm.DB) error {
	const name = "gocap:watch_writes"
	gormgiven.Registering.Lock()
	defer gormgiven.Registering.Unlock()
	c := db.Callback()
	if c.Raw().Get(name) != nil {
		return nil
	}
	err := errors.Join(
		c.Create().Register(name, watchWrite), c.Update().Register(name, watchWrite), c.Delete().Register(name, watchWrite),
		c.Query().Register(name, watchWrite), c.Row().Register(name, watchWrite), c.Raw().Register(name, watchWrite),
	)
	if db.Name() != "mysql" {
		return err
	}
	const last = "gocap:expect_last"
	return errors.Join(err,
		c.Create().Before("gorm:create").Register(last, expectLast),
		c.Update().Before("gorm:update").Register(last, expectLast),
		c.Delete().Before("gorm:delete").Register(last, expectLast),
	)
}

// watchWrite records a write beside the context's transaction.
func watchWrite(db *gorm.DB) {
	if db.Error != nil || db.DryRun || db.Statement.Context == nil {
		return
	}
	escapes := ctxtx.From(db.Statement.Context).Escapes
	if escapes != nil && handleOf(db) == nil && !isInGivenTx(db) && sqlkind.Postgres.Of(db.Statement.SQL.String()) == sqlkind.Write {
		escapes.Add(ctxtx.Written)
	}
}

// isInGivenTx reports whether the application has put a statement on a transaction that gocap has given to it.
func isInGivenTx(db *gorm.DB) bool {
	tx, ok := unprepared(db.Statement.ConnPool).(*sql.Tx)
	return ok && ctxtx.FollowsContext(gormgiven.PoolOf(tx))
}

// expectLast tells the session if gorm has nothing to do between this statement and the commit of its default transaction.
func expectLast(db *gorm.DB) {
	tx, inTx := db.Statement.ConnPool.(*sql.Tx)
	if !inTx || db.Error != nil || db.Statement.Context == nil || ctxtx.From(db.Statement.Context).Tx == nil || writesAfterwards(db.Statement.Schema) {
		return
	}
	if _, isDefault := db.InstanceGet("gorm:started_transaction"); !isDefault || !ctxtx.FollowsContext(gormgiven.PoolOf(tx)) {
		return
	}
	if scope, _, err := ctxpool.ScopeOf(tx); err == nil {
		scope.ExpectLast(db.Statement.Context)
	}
}

// writesAfterwards reports whether a model has hooks or associations that follow its own statement. model may be nil.
func writesAfterwards(model *schema.Schema) bool {
	if model == nil {
		return false
	}
	hasHook := model.AfterCreate || model.AfterUpdate || model.AfterSave || model.AfterDelete
	relations := &model.Relationships
	return hasHook || len(relations.HasOne)+len(relations.HasMany)+len(relations.Many2Many) > 0
}

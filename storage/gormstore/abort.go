package gormstore

import (
	"context"

	"gorm.io/gorm"
)

// txAborter returns a function that rolls back a *gorm.DB in a transaction, or nil for any other value.
// Bus.JoinTx calls it.
func txAborter(tx any) func(context.Context) {
	db, ok := tx.(*gorm.DB)
	if !ok || db == nil || db.Statement == nil {
		return nil
	}
	committer, ok := db.Statement.ConnPool.(gorm.TxCommitter)
	if !ok {
		return nil
	}
	return func(context.Context) {
		_ = committer.Rollback() // it cannot commit after an error either
	}
}

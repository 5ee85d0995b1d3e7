package storage

import (
	"context"
	"database/sql"
)

// Isolator is optional on a Storage whose transactions have isolation levels.
type Isolator interface {
	// CanIsolate reports whether Begin gives at least this level if its context asks for it.
	CanIsolate(level sql.IsolationLevel) bool
	// IsConflict reports whether an error of the driver, which the application's statement
	// in a transaction has returned, has the meaning of ErrConflict.
	IsConflict(err error) bool
}

type isolationKey struct{}

// ContextWithIsolation returns a context with which Begin uses an isolation level, if the
// storage is an Isolator. sql.LevelDefault leaves the choice to the storage.
func ContextWithIsolation(ctx context.Context, level sql.IsolationLevel) context.Context {
	return context.WithValue(ctx, isolationKey{}, level)
}

// IsolationFromContext returns the level of ContextWithIsolation, or sql.LevelDefault.
func IsolationFromContext(ctx context.Context) sql.IsolationLevel {
	level, _ := ctx.Value(isolationKey{}).(sql.IsolationLevel)
	return level
}

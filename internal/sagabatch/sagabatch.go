// Package sagabatch is what sagas need from the bus and the storage to write the steps of a shared
// transaction with few statements.
package sagabatch

import (
	"context"

	"github.com/capbus/gocap/storage"
)

// Writer is a transaction for Publish that needs no binding.
type Writer struct{ storage.Writer }

type noWaitKey struct{}

// ContextWithNoWait lets LockSaga fail at once if the saga is locked. A storage does so if an
// application's own transaction can lock sagas, and so could be aborted in a deadlock.
func ContextWithNoWait(ctx context.Context) context.Context {
	return context.WithValue(ctx, noWaitKey{}, true)
}

// NoWait reports whether ctx derives from ContextWithNoWait.
func NoWait(ctx context.Context) bool { return ctx.Value(noWaitKey{}) != nil }

// Store has the plural forms of two methods of storage.SagaStore.
type Store interface {
	// LockSagas returns the contents of the records that exist, by id.
	LockSagas(ctx context.Context, tx storage.Tx, name string, ids []string) (map[string][]byte, error)
	// UpdateSagas takes at least two records, with distinct keys.
	UpdateSagas(ctx context.Context, tx storage.Tx, records []storage.SagaRecord) error
}

// Provider is optional on a storage.SagaStore.
type Provider interface {
	// SagaBatches returns nil if outer is not the provider itself. A wrapper inherits this method
	// by embedding, but may change the contents that it stores.
	SagaBatches(outer storage.SagaStore) Store
}

// Of returns the Store of s, or nil.
func Of(s storage.SagaStore) Store {
	if p, ok := s.(Provider); ok {
		return p.SagaBatches(s)
	}
	return nil
}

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

// ContextWithNoWait lets LockSaga and LockSagas fail at once if a saga is locked. A storage does so if an
// application's own transaction can lock sagas, and so could be aborted in a deadlock.
func ContextWithNoWait(ctx context.Context) context.Context {
	return context.WithValue(ctx, noWaitKey{}, true)
}

// NoWait reports whether ctx derives from ContextWithNoWait.
func NoWait(ctx context.Context) bool { return ctx.Value(noWaitKey{}) != nil }

// Store has the plural forms of two methods of storage.SagaStore.
type Store interface {
	// LockSagas returns the contents of the records that exist, by id. The ids are sorted, and it
	// waits for their locks in that order.
	LockSagas(ctx context.Context, tx storage.Tx, name string, ids []string) (map[string][]byte, error)
	// UpdateSagas takes at least two records that tx has locked, with distinct keys.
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

// OneByOne is the Store of a storage in the same process, where a call for each saga costs little.
type OneByOne struct{ Sagas storage.SagaStore }

// LockSagas implements Store.
func (o OneByOne) LockSagas(ctx context.Context, tx storage.Tx, name string, ids []string) (map[string][]byte, error) {
	contents := make(map[string][]byte, len(ids))
	for _, id := range ids {
		content, err := o.Sagas.LockSaga(ctx, tx, storage.SagaKey{Name: name, ID: id})
		if err != nil {
			return nil, err
		}
		if content != nil {
			contents[id] = content
		}
	}
	return contents, nil
}

// UpdateSagas implements Store.
func (o OneByOne) UpdateSagas(ctx context.Context, tx storage.Tx, records []storage.SagaRecord) error {
	for _, r := range records {
		if err := o.Sagas.UpdateSaga(ctx, tx, r); err != nil {
			return err
		}
	}
	return nil
}

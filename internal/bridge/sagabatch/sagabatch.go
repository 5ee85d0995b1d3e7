// Package sagabatch is what sagas need from the bus and the storage to write the steps of a shared
// transaction with few statements.
package sagabatch

import (
	"context"

	"github.com/capbus/gocap/storage"
)

// Writer is a transaction for Publish that needs no binding.
type Writer struct{ storage.Writer }

// IfLocked says what a call does if another transaction has locked a saga.
type IfLocked uint8

const (
	// Wait waits for the lock.
	Wait IfLocked = iota
	// MayFail lets the call fail at once. A storage does so if an application's own transaction
	// can lock sagas, and so could be aborted in a deadlock.
	MayFail
)

// Store locks and updates the sagas of a shared transaction.
type Store interface {
	// LockSaga is that of storage.SagaStore, with the choice not to wait.
	LockSaga(ctx context.Context, tx storage.Tx, key storage.SagaKey, ifLocked IfLocked) ([]byte, error)
	// LockSagas returns the contents of the records that exist, by id. The ids are sorted, and it
	// waits for their locks in that order.
	LockSagas(ctx context.Context, tx storage.Tx, name string, ids []string, ifLocked IfLocked) (map[string][]byte, error)
	// UpdateSagas takes at least two records that tx has locked, with distinct keys.
	UpdateSagas(ctx context.Context, tx storage.Tx, records []storage.SagaRecord) error
	// ReadDuplicate returns the content of the record that InsertSaga has just found in tx, or nil if it is gone.
	// It needs no other connection, and no privilege to update.
	ReadDuplicate(ctx context.Context, tx any, key storage.SagaKey) ([]byte, error)
}

// OneByOne is the Store of a storage in the same process, where a call for each saga costs little.
type OneByOne struct{ Sagas storage.SagaStore }

// LockSaga implements Store.
func (o OneByOne) LockSaga(ctx context.Context, tx storage.Tx, key storage.SagaKey, _ IfLocked) ([]byte, error) {
	return o.Sagas.LockSaga(ctx, tx, key)
}

// LockSagas implements Store.
func (o OneByOne) LockSagas(ctx context.Context, tx storage.Tx, name string, ids []string, _ IfLocked) (map[string][]byte, error) {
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

// ReadDuplicate implements Store.
func (o OneByOne) ReadDuplicate(ctx context.Context, tx any, key storage.SagaKey) ([]byte, error) {
	return o.Sagas.LockSaga(ctx, callersTx{value: tx}, key)
}

// callersTx has only Value, which is all that the LockSaga of a built-in storage calls.
type callersTx struct {
	storage.Tx

	value any
}

func (t callersTx) Value() any { return t.value }

// UpdateSagas implements Store.
func (o OneByOne) UpdateSagas(ctx context.Context, tx storage.Tx, records []storage.SagaRecord) error {
	for _, r := range records {
		if err := o.Sagas.UpdateSaga(ctx, tx, r); err != nil {
			return err
		}
	}
	return nil
}

package saga

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"sync"

	"github.com/capbus/gocap/internal/bridge/builtin"
	"github.com/capbus/gocap/internal/bridge/handlercall"
	"github.com/capbus/gocap/internal/bridge/sagabatch"
	"github.com/capbus/gocap/internal/metadata/sagastore"
	"github.com/capbus/gocap/storage"
)

// bufferedTx is a shared inbox transaction that keeps published messages until just before the
// commit. If the storage has batches, it does the same with a coordinator's sagas.
type bufferedTx struct {
	storage.Tx
	storage.SagaStore

	batches sagabatch.Store // may be nil
	sharing handlercall.Sharing
	lockAll sync.Once

	mu       sync.Mutex // middleware may leave a handler running in another goroutine
	locked   map[string][]byte
	updated  map[string]storage.SagaRecord
	messages []*storage.Record
	sealed   bool

	seal    sync.Once
	sealErr error
}

// buffered returns the handler's transaction, as a *bufferedTx if the attempt allows that.
func (s session) buffered(ctx context.Context, tx storage.Tx) storage.Tx {
	buffer := handlercall.From(ctx).Buffer(func(sharing handlercall.Sharing) handlercall.Buffer {
		return &bufferedTx{Tx: tx, SagaStore: s.store.SagaStore, batches: builtin.SagaBatches(s.store.SagaStore), sharing: sharing, updated: map[string]storage.SagaRecord{}}
	})
	if b, ok := buffer.(*bufferedTx); ok {
		return b
	}
	return tx
}

// storeFor returns the store through which a coordinator locks and updates sagas in tx.
func (s session) storeFor(tx storage.Tx) sagastore.Store {
	if b, ok := tx.(*bufferedTx); ok {
		return sagastore.Store{SagaStore: b}
	}
	return s.store
}

func (b *bufferedTx) Unwrap() storage.Tx { return b.Tx }

// Value returns a transaction that only Publish accepts.
func (b *bufferedTx) Value() any { return sagabatch.Writer{Writer: b} }

func (b *bufferedTx) Append(_ context.Context, recs ...*storage.Record) error {
	return b.keep(func() { b.messages = append(b.messages, recs...) })
}

func (b *bufferedTx) UpdateSaga(ctx context.Context, _ storage.Tx, r storage.SagaRecord) error {
	if b.batches == nil {
		return b.SagaStore.UpdateSaga(ctx, b.Tx, r)
	}
	return b.keep(func() { b.updated[r.ID] = r })
}

func (b *bufferedTx) keep(change func()) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.sealed {
		return storage.ErrTxDone
	}
	change()
	return nil
}

// LockSaga locks the sagas of all the transaction's messages in its first call. They have the
// same name, because they are for one coordinator.
func (b *bufferedTx) LockSaga(ctx context.Context, _ storage.Tx, key storage.SagaKey) ([]byte, error) {
	if b.batches == nil {
		return b.SagaStore.LockSaga(ctx, b.Tx, key)
	}
	ifLocked := sagabatch.Wait
	if b.sharing.Speculative {
		ifLocked = sagabatch.MayFail
	}
	var err error
	b.lockAll.Do(func() { err = b.lockSagas(ctx, key.Name, ifLocked) })
	if err != nil {
		return nil, err
	}
	if content := b.content(key.ID); content != nil {
		return content, nil
	}
	return b.batches.LockSaga(ctx, b.Tx, key, ifLocked)
}

// lockSagas locks in the order of the ids, so that transactions with replies for the same sagas do not deadlock.
func (b *bufferedTx) lockSagas(ctx context.Context, name string, ifLocked sagabatch.IfLocked) error {
	ids := b.sagaIDs()
	if len(ids) < 2 {
		return nil
	}
	locked, err := b.batches.LockSagas(ctx, b.Tx, name, ids, ifLocked)
	if err != nil {
		return err
	}
	return b.keep(func() { b.locked = locked })
}

// sagaIDs returns the distinct, valid ids that the transaction's messages name, sorted.
func (b *bufferedTx) sagaIDs() (ids []string) {
	for body := range b.sharing.Bodies {
		var r struct {
			ID string `json:"id"`
		}
		if json.Unmarshal(body, &r) == nil && r.ID != "" && len(r.ID) <= maxID {
			ids = append(ids, r.ID)
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

func (b *bufferedTx) content(id string) []byte {
	b.mu.Lock()
	defer b.mu.Unlock()
	if r, ok := b.updated[id]; ok {
		return r.Content
	}
	return b.locked[id]
}

// Seal implements handlercall.Buffer by storing the sagas.
func (b *bufferedTx) Seal(ctx context.Context) error {
	b.seal.Do(func() {
		b.mu.Lock()
		b.sealed = true
		b.mu.Unlock()
		switch records := slices.Collect(maps.Values(b.updated)); {
		case len(records) == 1:
			b.sealErr = b.SagaStore.UpdateSaga(ctx, b.Tx, records[0])
		case len(records) > 1:
			b.sealErr = b.batches.UpdateSagas(ctx, b.Tx, records)
		}
	})
	return b.sealErr
}

// Flush implements handlercall.Buffer.
func (b *bufferedTx) Flush(ctx context.Context) error {
	if err := b.Seal(ctx); err != nil || len(b.messages) == 0 {
		return err
	}
	return b.Tx.Append(ctx, b.messages...)
}

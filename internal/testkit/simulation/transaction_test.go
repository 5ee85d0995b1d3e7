package simulation

import (
	"context"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/storage/memstore"
)

// transaction is the application's part of an inbox transaction, which memstore does not store.
type transaction struct {
	tenant  string // like a setting made with SET LOCAL
	writes  []write
	audited []*delivery // by the middleware audit
	keys    []string    // of txTracker
}

// write is a row that a handler has written for a message.
type write struct {
	delivery *delivery
	tenant   string // of the transaction at that time
}

type transactionKey struct{}

// inInboxTx calls f like a statement in the inbox transaction, with world.mu held.
func (w *world) inInboxTx(ctx context.Context, f func(*transaction)) error {
	handle, err := cap.TxFromContext(ctx)
	if err != nil {
		return err
	}
	inner := handle.(*memstore.Tx)
	value, known := inner.TxValues().LoadOrStore(transactionKey{}, &transaction{})
	tx := value.(*transaction)
	if !known {
		inner.OnEnd(func(committed bool) {
			if committed {
				w.locked(func() { w.commit(tx) })
			}
		})
	}
	w.locked(func() { f(tx) })
	return nil
}

func (w *world) commit(tx *transaction) {
	w.checkTenantsOfTx(tx)
	for _, write := range tx.writes {
		write.delivery.commits = append(write.delivery.commits, w.now())
	}
	for _, d := range tx.audited {
		d.auditRows++
	}
	for _, key := range tx.keys {
		w.processedKeys[key] = true
	}
}

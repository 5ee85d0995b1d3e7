package simulation

import (
	"context"
	"slices"
)

// txTracker stands in for gormtracker with Config.Tx: its keys commit with the inbox transaction.
type txTracker struct {
	world *world
	// undoes makes it tell the engine when it has removed a key, as gormtracker does. A tracker
	// of another module cannot.
	undoes bool
}

func (txTracker) JoinsTx() bool { return true }

func (t txTracker) HasProcessed(ctx context.Context, key string) (processed bool, err error) {
	err = t.world.inInboxTx(ctx, func(tx *transaction) {
		processed = t.world.processedKeys[key] || slices.Contains(tx.keys, key)
	})
	return processed, err
}

func (t txTracker) MarkAsProcessed(ctx context.Context, key string) error {
	return t.world.inInboxTx(ctx, func(tx *transaction) { tx.keys = append(tx.keys, key) })
}

// Once removes the key, or rolls back to a savepoint, unless fn succeeds.
func (t txTracker) Once(ctx context.Context, key string, fn func(context.Context) error) error {
	if processed, err := t.HasProcessed(ctx, key); processed || err != nil {
		return err
	}
	var undo func()
	err := t.world.inInboxTx(ctx, func(tx *transaction) {
		savepoint := *tx
		undo = func() {
			if t.undoes && reportUndone(ctx) {
				tx.keys = filter(tx.keys, func(other string) bool { return other != key })
			} else {
				*tx = savepoint
			}
		}
		tx.keys = append(tx.keys, key)
	})
	if err != nil {
		return err
	}
	defer func() { t.world.locked(undo) }()
	if err = fn(ctx); err == nil {
		undo = func() {}
	}
	return err
}

package cap

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/capbus/gocap/internal/consumer"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
)

// refusalTimeout bounds reading why a message was not cancelled. That needs a second connection
// while the caller's transaction is open, and the pool may have none.
const refusalTimeout = 2 * time.Second

// Cancel deletes a delayed message, by the id of WithID. For a message that is already due it returns
// operator.ErrInWork, operator.ErrNotDelayed or operator.ErrNotFound. Like Publish, it
// is part of the application's own work and is not in the audit log.
//
// Cancel commits or rolls back with the transaction of ctx: that of InTx or ContextWithTx, or a
// handler's inbox transaction if that has begun, as in gormstore.Handle. Without one, it takes effect
// at once. If it returns nil and the transaction commits, the message is never sent.
func (b *Bus) Cancel(ctx context.Context, id string) error {
	if err := b.cancel(ctx, id); err != nil {
		return fmt.Errorf("cap: cancel %s: %w", id, err)
	}
	return nil
}

func (b *Bus) cancel(ctx context.Context, id string) error {
	tx, err := b.openTx(ctx)
	if err != nil {
		return err
	}
	rowID, invalid := storage.ParseID(id)
	if tx == nil || invalid != nil { // the operator explains an invalid id
		return b.cancelNow(ctx, id)
	}
	canceler, ok := storage.As[storage.Canceler](b.opts.Storage)
	if !ok {
		b.advice.Warn("the storage is no storage.Canceler, so Cancel takes effect even if its transaction is rolled back")
		return b.cancelNow(ctx, id)
	}
	if deleted, err := canceler.CancelDelayed(ctx, tx, rowID); err != nil || deleted {
		return err
	}
	return b.cancelRefusal(ctx, rowID)
}

// openTx returns the transaction of ctx, or nil. It does not begin the inbox transaction, because
// the handler may go on to write on another connection, which SQLite would then block.
func (b *Bus) openTx(ctx context.Context) (Tx, error) {
	tx := ctx.Value(txKey{})
	if _, none := tx.(noTx); none || isNil(tx) && (ctx.Value(busKey{}) != b || !consumer.InTx(ctx)) {
		return nil, nil
	}
	return TxFromContext(ctx)
}

func (b *Bus) cancelNow(ctx context.Context, id string) error {
	o, err := operator.New(b.opts.Storage, operator.Config{AuditRetention: -1})
	if err != nil {
		return err
	}
	r, err := o.Cancel(ctx, id)
	if err == nil && r.Refused > 0 {
		err = r.Refusals[0].Err
	}
	return err
}

// cancelRefusal returns why a transaction has found no delayed message to delete.
func (b *Bus) cancelRefusal(ctx context.Context, id storage.ID) error {
	store, ok := storage.As[storage.Operator](b.opts.Storage)
	if !ok {
		return operator.ErrNotFound
	}
	ctx, cancel := context.WithTimeout(ctx, refusalTimeout)
	defer cancel()
	l, err := store.List(ctx, storage.Filter{Box: storage.Outbox, IDs: []storage.ID{id}}, storage.Page{Limit: 1})
	if err != nil || len(l.Rows) == 0 {
		return operator.ErrNotFound
	}
	return cmp.Or(l.Rows[0].Refuses(storage.Cancel), operator.ErrNotFound) // the transaction may have cancelled it before
}

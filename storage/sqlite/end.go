package sqlite

import (
	"context"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
)

// offerNotifier gives a publisher the notifier of the current transaction.
func (c *conn) offerNotifier(ctx context.Context) {
	if !c.inTx {
		return
	}
	gormstore.TellEnd(ctx, func() storage.EndNotifier {
		if c.end == nil {
			c.end = &gormstore.TxEnd{}
		}
		return c.end
	})
}

// notifyEnd reports the end of the transaction. committed is false only after a
// certain rollback.
func (c *conn) notifyEnd(committed bool) {
	if e := c.end; e != nil {
		c.end = nil
		e.Tell(committed)
	}
}

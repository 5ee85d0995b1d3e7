package sqlite

import (
	"context"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/internal/txend"
)

// offerNotifier gives a publisher the notifier of the current transaction.
func (c *conn) offerNotifier(ctx context.Context) {
	if !c.inTx {
		return
	}
	txend.Offer(ctx, func() storage.EndNotifier {
		if c.end == nil {
			c.end = &txend.Notifier{}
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

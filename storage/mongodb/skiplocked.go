package mongodb

import (
	"context"
	"slices"
	"time"

	"go.mongodb.org/mongo-driver/v2/mongo"

	"github.com/capbus/gocap/storage"
)

// takePatience is how long a takeover waits for an open transaction that holds a message.
const takePatience = time.Second

// lockWait lets a takeover wait for open transactions only once. With a wait for each page of
// locked messages, its poll could time out before it reached the messages behind them.
type lockWait struct {
	timedOut bool
	locked   map[storage.ID]bool // found locked, so not tried again
}

// update tries a plain update first, which is cheaper than skippingLocked.
func (w *lockWait) update(ctx context.Context, ids []storage.ID, update func(context.Context, []storage.ID) error) error {
	if !w.timedOut {
		short, cancel := context.WithTimeout(ctx, takePatience)
		defer cancel()
		if err := update(short, ids); !mongo.IsTimeout(err) || ctx.Err() != nil {
			return err
		}
		w.timedOut = true
		w.locked = map[storage.ID]bool{}
	}
	untried := slices.DeleteFunc(slices.Clone(ids), func(id storage.ID) bool { return w.locked[id] })
	if len(untried) == 0 {
		return nil
	}
	return skippingLocked(ctx, untried, func(ctx context.Context, ids []storage.ID) error {
		err := update(ctx, ids)
		if len(ids) == 1 && hasCode(err, codeWriteConflict) {
			w.locked[ids[0]] = true
		}
		return err
	})
}

// skippingLocked updates the messages that no open transaction holds, such as that of a killed
// process. A plain update waits for such a message; one in a transaction fails at once.
func skippingLocked(ctx context.Context, ids []storage.ID, update func(context.Context, []storage.ID) error) error {
	err := tryTx(ctx, func() error { return update(ctx, ids) })
	switch half := len(ids) / 2; {
	case !hasCode(err, codeWriteConflict):
		return err
	case half == 0:
		return nil
	default:
		if err := skippingLocked(ctx, ids[:half], update); err != nil {
			return err
		}
		return skippingLocked(ctx, ids[half:], update)
	}
}

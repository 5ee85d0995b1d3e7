package simulation

import (
	"context"
	"time"

	"github.com/capbus/gocap/storage"
)

// checkGivenIDs verifies that a sent message with a given id keeps its outbox row, and so its ErrDuplicate,
// for 24 hours. Where sent rows are deleted, no result that a handler has published may stay.
func (w *world) checkGivenIDs(ctx context.Context) {
	const retention = 24 * time.Hour
	kept := map[string]*storage.Row{}
	for _, row := range w.list(ctx, storage.Filter{Box: storage.Outbox}) {
		kept[row.ID.String()] = row
		if w.deletesSent && row.Topic == resultTopic {
			w.violate(wrongEffects, "the sent result %v is still in the outbox", row.ID)
		}
	}
	for _, m := range w.messages {
		pub := w.publications[m.number]
		if m.startsSaga() || len(pub.sends) == 0 || pub.republished > 0 || w.now() >= pub.sends[0]+retention {
			continue
		}
		if row := kept[m.id()]; row == nil || w.timeOf(row.ExpiresAt) < pub.sends[0]+retention {
			w.violate(repeatedEffect, "message %v was sent at %v, and its id is not kept for %v", m, pub.sends[0], retention)
		}
	}
}

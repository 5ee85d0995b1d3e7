package processor

import (
	"context"
	"time"

	"github.com/capbus/gocap/internal/engine"
)

// While 100,000 keys of a queue wait for a paused sibling, its scan needs a minute to pass them. A key that nothing
// blocks would wait that long if another role has stored it. So such a queue also gets the keys of the newest rows.

// newKeys is how far those rows have been read.
type newKeys struct {
	seq  int64
	next time.Time
}

// requestNewKeys reads at most one page in a PollInterval. The scan finds what that misses, also after an error.
func (o *Order) requestNewKeys(ctx context.Context, lease *engine.Lease) {
	isBlocked := func(queue queueKey) bool { return o.cursors[queue] != nil && o.cursors[queue].blocked }
	anyBlocked := false
	for queue := range o.cursors {
		anyBlocked = anyBlocked || isBlocked(queue)
	}
	if !anyBlocked || time.Now().Before(o.newKeys.next) {
		return
	}
	o.newKeys.next = time.Now().Add(o.cfg.PollInterval)
	ctx, cancel := pollContext(ctx, lease)
	defer cancel()
	rows, _ := lease.NewestReceived(ctx)
	for _, r := range rows {
		isNew := r.Position.Seq > o.newKeys.seq && r.Version == lease.Version()
		if isNew && r.Key != "" && !r.Final && !r.OwnerLiving && isBlocked(keyOfRow(r.Record)) {
			o.Ask(r.Group, r.Subscriber, r.Key)
		}
	}
	if len(rows) > 0 {
		o.newKeys.seq = rows[0].Position.Seq
	}
}

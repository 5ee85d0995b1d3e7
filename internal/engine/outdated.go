package engine

import (
	"maps"
	"sync/atomic"
	"time"
)

// outdatedRows has the times before which the rows in memory were outdated. The map is replaced, never changed.
type outdatedRows struct {
	before atomic.Pointer[map[subscriptionKey]time.Time]
}

type subscriptionKey struct{ group, subscriber string }

// Outdate keeps those rows of a subscription from starting that wait in memory now, so that they are read again.
// An empty subscriber means the whole group. Calls must not overlap.
//
// It is called before a pause ends. A worker may have kept rows throughout, as while it waits for a limit, and an
// operator may have edited or deleted them.
func (r *Renewer) Outdate(group, subscriber string) {
	before := map[subscriptionKey]time.Time{}
	if known := r.outdated.before.Load(); known != nil {
		maps.Copy(before, *known)
	}
	before[subscriptionKey{group, subscriber}] = time.Now()
	r.outdated.before.Store(&before)
}

func (r *Row) isOutdated() bool {
	before := r.Lease.renewer.outdated.before.Load()
	if before == nil {
		return false
	}
	return r.queued.Before((*before)[subscriptionKey{group: r.Group}]) || r.queued.Before((*before)[subscriptionKey{r.Group, r.Subscriber}])
}

package takeover

import (
	"slices"

	"github.com/capbus/gocap/storage"
)

// Locks decides what a query with storage.Query.Locked may take. The zero value allows everything.
type Locks struct {
	needed bool
	held   []storage.Lane
}

// Holding returns the Locks of a member that holds those of the given queues. It also returns the
// query, without the queues in which the member can take nothing.
func Holding(q storage.Query, held []storage.Lane) (storage.Query, Locks) {
	if q.Stale > 0 {
		q.Lanes = held
		return q, Locks{}
	}
	return q, Locks{needed: true, held: held}
}

// Allow reports whether the rows of a former owner in a queue may be taken. Unowned rows have the owner 0.
func (l Locks) Allow(group, subscriber string, owner int64) bool {
	return !l.needed || owner == 0 || slices.ContainsFunc(l.held, func(held storage.Lane) bool {
		return held.Group == group && held.Subscriber == subscriber
	})
}

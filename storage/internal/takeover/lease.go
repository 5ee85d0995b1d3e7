// Package takeover holds the rules for taking over rows that do not depend on a
// database: when a lease has expired, which candidates fit a query, and where the next
// scan of a large backlog starts.
package takeover

import (
	"slices"
	"sync"
	"time"

	"github.com/capbus/gocap/storage"
)

// Heartbeat is the stored lease of an instance that has not ended.
type Heartbeat struct {
	Owner, At, Lease int64 // At and Lease are in microseconds
	Expired          bool  // by the database's clock
}

// LeaseWatch times unchanged heartbeats with the local monotonic clock, so that a
// lease still expires if the database's clock is set back. The zero value is ready
// for use.
type LeaseWatch struct {
	mu   sync.Mutex
	seen map[int64]observation
}

type observation struct {
	beat  int64
	since time.Time
}

// Check returns the leases of other owners that have expired by either clock, or
// storage.ErrLost if the caller's own has ended or expired. beats holds all
// heartbeats, read between before and after; Check may change the slice.
func (w *LeaseWatch) Check(beats []Heartbeat, own int64, before, after time.Time) ([]Heartbeat, error) {
	i := slices.IndexFunc(beats, func(b Heartbeat) bool { return b.Owner == own })
	if i < 0 || beats[i].Expired {
		return nil, storage.ErrLost
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	seen := make(map[int64]observation, len(beats))
	var expired []Heartbeat
	for _, b := range slices.Delete(beats, i, i+1) {
		s, known := w.seen[b.Owner]
		if !known || s.beat != b.At {
			s = observation{beat: b.At, since: after}
		}
		seen[b.Owner] = s
		if b.Expired || before.Sub(s.since).Microseconds() > b.Lease {
			expired = append(expired, b)
		}
	}
	w.seen = seen
	return expired, nil
}

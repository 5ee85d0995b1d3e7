package admission

import "time"

const (
	// brokerHorizon is the longest that the workers may need for the deliveries which the receivers have
	// prefetched. Other instances cannot take those, so a slower subscription shares them through the inbox.
	//
	// A receiver cannot lower its prefetch without reconnecting.
	brokerHorizon = 2 * time.Second
	// minPrefetch keeps the inserts of a fast subscription large enough to be efficient.
	minPrefetch = 256
)

// Prefetch returns how many deliveries each receiver of a subscription may hold while its backlog waits in the broker.
func Prefetch(workers, batchSize, receivers int) int {
	return (max(minPrefetch, 4*workers*batchSize) + receivers - 1) / receivers
}

// leavesToBroker reports whether the receiver waits for capacity instead of storing unowned rows, whose
// takeover writes each body again. A stall must last longer than elsewhere, because one slow commit would
// otherwise send the whole backlog through the inbox.
func (s Snapshot) leavesToBroker() bool {
	return s.Prefetch > 0 && s.Measured && !s.Probing && s.Stalled < brokerHorizon/2 &&
		s.Mean*time.Duration(s.Prefetch) <= brokerHorizon*time.Duration(s.Workers*s.BatchSize)
}

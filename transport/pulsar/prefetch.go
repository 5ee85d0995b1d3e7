package pulsar

import (
	"errors"
	"sync/atomic"

	pulsargo "github.com/apache/pulsar-client-go/pulsar"

	"github.com/capbus/gocap/transport/internal/broker"
)

// The protocol limits a prefetch only by a number of messages, which is fixed when a consumer subscribes. Small messages
// need a high one to be fast. So a receiver begins with that, and makes way for one with a lower number if too many bytes arrive.
// The client's EnableAutoScaledReceiverQueueSize is no help: it counts the bytes of a batch many times, and then never grows.

const (
	// maxPrefetchBytes is the size at which a receiver ends, if the next one would prefetch half as many messages or fewer.
	maxPrefetchBytes     = 2 * broker.WindowBytes
	minPartitionPrefetch = 2
)

var errLargeMessages = errors.New("a backlog of large messages fills the memory; the group subscribes again, and prefetches fewer of them")

// prefetch counts the bytes that the client has received, and fetch has not taken.
type prefetch struct {
	window int
	sized  int           // the size of a message that this receiver allows for; 0 at first
	next   *atomic.Int64 // the same for the group's next receiver
	bytes  atomic.Int64
}

func (s *shared) newPrefetch(group string, window int) *prefetch {
	stored, _ := s.messageSizes.LoadOrStore(group, new(atomic.Int64))
	next := stored.(*atomic.Int64)
	return &prefetch{window: max(1, window), sized: int(next.Load()), next: next}
}

// queueSize returns how many messages of a size each partition of a topic may prefetch.
func (p *prefetch) queueSize(size, partitions int) int {
	return min(p.window, max(broker.WindowBytes/max(1, size*partitions), minPartitionPrefetch))
}

// arrived reports false if the receiver must end.
func (p *prefetch) arrived(m pulsargo.ConsumerMessage, partitions int) bool {
	size := len(m.Payload())
	if p.bytes.Add(int64(size)) <= maxPrefetchBytes || 2*p.queueSize(size, partitions) > p.queueSize(p.sized, partitions) {
		return true
	}
	p.next.Store(int64(size))
	return false
}

func (p *prefetch) taken(m pulsargo.ConsumerMessage) { p.bytes.Add(-int64(len(m.Payload()))) }

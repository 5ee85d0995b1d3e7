package rabbitmq

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/transport"
)

// Competing receivers each return their share of a group's first keys, and a quorum queue keeps those
// shares in the order of their return. So the elected receiver fetches all returned messages before it
// delivers one, and sorts them by their positions in the outbox.

// headerSeq carries transport.Message.Seq. Handlers do not see it.
const headerSeq = "cap-seq"

// A sequence is the messages of one publisher and key.
type sequence struct{ publisher, key string }

// returnedAt returns the position of a message that a quorum queue has taken back, if it has one.
func returnedAt(d amqp091.Delivery) (_ sequence, seq int64, ok bool) {
	seq, err := strconv.ParseInt(text(d.Headers[headerSeq]), 10, 64)
	of := sequence{text(d.Headers[wire.HeaderPublisher]), text(d.Headers[transport.HeaderKey])}
	return of, seq, err == nil && returns(d) > 0
}

// sortReturned sorts each sequence within the places that it has, and returns its highest position.
func sortReturned(deliveries []amqp091.Delivery) map[sequence]int64 {
	type placed struct {
		index int
		seq   int64
	}
	sequences := map[sequence][]placed{}
	for i, d := range deliveries {
		if of, seq, ok := returnedAt(d); ok {
			sequences[of] = append(sequences[of], placed{i, seq})
		}
	}
	arrived := slices.Clone(deliveries)
	highest := map[sequence]int64{}
	for of, places := range sequences {
		sorted := slices.SortedStableFunc(slices.Values(places), func(a, b placed) int { return cmp.Compare(a.seq, b.seq) })
		for n, to := range places {
			deliveries[to.index] = arrived[sorted[n].index]
		}
		highest[of] = sorted[len(sorted)-1].seq
	}
	return highest
}

// gatherReturned waits for the returned messages, which a queue delivers first, and sorts them.
// ready is the number of messages that waited before the receiver started.
func (r *receiver) gatherReturned(ctx context.Context, ready int) {
	defer r.signal()
	for waits := true; waits && r.expectsReturned(min(ready, r.src.Window)); {
		select {
		case <-r.arrived:
		case <-time.After(callTimeout): // the others have expired, or were purged
			waits = false
		case <-ctx.Done():
			return
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.sorted = sortReturned(r.queued)
	for _, d := range r.queued {
		r.lastSortedTag = max(r.lastSortedTag, d.DeliveryTag)
	}
}

func (r *receiver) expectsReturned(atMost int) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	n := len(r.queued)
	return !r.over && n < atMost && (n == 0 || r.queued[n-1].Redelivered)
}

// missedSorting reports whether a returned message has come after later ones, because the window was too small for all.
// known is false if its sequence was not sorted.
func (r *receiver) missedSorting(d amqp091.Delivery) (missed, known bool) {
	of, seq, ok := returnedAt(d)
	highest, sorted := r.sorted[of]
	return d.DeliveryTag > r.lastSortedTag && seq < highest, ok && sorted
}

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

// position is a message's place in its sequence.
type position struct {
	seq       int64
	published time.Time // zero if it is unknown
}

// startsOutbox reports whether a message is from another outbox than the previous one, because it is newer and yet has
// a lower seq. A publisher keeps its id when it moves to empty tables, and services of the same name share one.
func (p position) startsOutbox(previous position) bool {
	return p.seq < previous.seq && p.published.After(previous.published)
}

// returnedAt returns the position of a message that a quorum queue has taken back, if it has one.
func returnedAt(d amqp091.Delivery) (_ sequence, _ position, ok bool) {
	seq, err := strconv.ParseInt(text(d.Headers[headerSeq]), 10, 64)
	published, _ := time.Parse(time.RFC3339, text(d.Headers[transport.HeaderSentTime]))
	of := sequence{text(d.Headers[wire.HeaderPublisher]), text(d.Headers[transport.HeaderKey])}
	return of, position{seq, published}, err == nil && returns(d) > 0
}

// sortReturned sorts each sequence within the places that it has, and returns its last position.
func sortReturned(deliveries []amqp091.Delivery) map[sequence]position {
	type placed struct {
		position

		index int
	}
	sequences := map[sequence][]placed{}
	for i, d := range deliveries {
		if of, at, ok := returnedAt(d); ok {
			sequences[of] = append(sequences[of], placed{at, i})
		}
	}
	arrived := slices.Clone(deliveries)
	last := map[sequence]position{}
	for of, places := range sequences {
		sorted := slices.Clone(places)
		for start, end := 0, 1; end <= len(places); end++ {
			if end == len(places) || places[end].startsOutbox(places[end-1].position) {
				slices.SortStableFunc(sorted[start:end], func(a, b placed) int { return cmp.Compare(a.seq, b.seq) })
				start = end
			}
		}
		for n, to := range places {
			deliveries[to.index] = arrived[sorted[n].index]
		}
		last[of] = sorted[len(sorted)-1].position
	}
	return last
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

// expectsReturned is false after the first message of a classic queue, which puts returned messages back in their places.
func (r *receiver) expectsReturned(atMost int) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	n := len(r.queued)
	return !r.over && r.postponedWindow == 0 && n < atMost && (n == 0 || returns(r.queued[n-1]) > 0)
}

// missedSorting reports whether a returned message has come after later ones, because the window was too small for all.
// known is false if its sequence was not sorted.
func (r *receiver) missedSorting(d amqp091.Delivery) (missed, known bool) {
	of, at, ok := returnedAt(d)
	last, sorted := r.sorted[of]
	return d.DeliveryTag > r.lastSortedTag && at.seq < last.seq && !at.startsOutbox(last), ok && sorted
}

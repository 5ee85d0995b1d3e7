package sqlqueue

import (
	"slices"
	"sync"
	"time"

	"github.com/capbus/gocap/internal/util/notify"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// inFlight holds a receiver's deliveries by seq, and their unflushed acks and nacks.
type inFlight struct {
	flush chan struct{} // signals outcomes to flush
	freed chan struct{} // signals that the window may have free slots

	mu     sync.Mutex
	open   map[int64]*delivery // without an answer
	bytes  int                 // of the open deliveries
	acks   []ack
	nacks  []nack
	closed bool
}

type ack struct {
	seq    int64
	groups []int64 // as of the delivery
}

type nack struct {
	seq   int64
	after time.Duration
}

func newInFlight() *inFlight {
	return &inFlight{flush: make(chan struct{}, 1), freed: make(chan struct{}, 1), open: map[int64]*delivery{}}
}

type delivery struct {
	inFlight *inFlight
	seq      int64
	msg      *transport.Message
	// groups are those that the message was for, if a dialect asks for them.
	groups []int64

	bytes    int  // of msg as it was received
	answered bool // guarded by inFlight.mu
}

func (d *delivery) Message() *transport.Message { return d.msg }

// Ack is asynchronous: if it cannot be stored, the message is redelivered.
func (d *delivery) Ack() error {
	return d.inFlight.answer(d, func(h *inFlight) { h.acks = append(h.acks, ack{d.seq, d.groups}) })
}

func (d *delivery) Nack(after time.Duration) error {
	return d.inFlight.answer(d, func(h *inFlight) { h.nacks = append(h.nacks, nack{d.seq, max(after, 0)}) })
}

func (h *inFlight) answer(d *delivery, note func(*inFlight)) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if d.answered {
		return nil
	}
	if h.closed {
		return errNotInFlight
	}
	d.answered = true
	delete(h.open, d.seq)
	h.bytes -= d.bytes
	note(h)
	notify.Signal(h.flush)
	notify.Signal(h.freed)
	return nil
}

func (h *inFlight) add(batch []*delivery) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, d := range batch {
		h.open[d.seq] = d
		d.bytes = broker.MessageBytes(d.msg)
		h.bytes += d.bytes
	}
}

// free returns the free slots of a window. It is zero while more than a window of
// outcomes is unflushed, so that a fast consumer cannot outrun the database. It is
// also zero while the open deliveries fill broker.WindowBytes.
func (h *inFlight) free(window int) int {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.acks)+len(h.nacks) > window || h.bytes >= broker.WindowBytes {
		return 0
	}
	return window - len(h.open)
}

// take returns up to n answers to write.
func (h *inFlight) take(n int) ([]ack, []nack) {
	h.mu.Lock()
	defer h.mu.Unlock()
	a, b := min(n, len(h.acks)), min(n, len(h.nacks))
	acks, nacks := slices.Clone(h.acks[:a]), slices.Clone(h.nacks[:b])
	h.acks = slices.Delete(h.acks, 0, a)
	h.nacks = slices.Delete(h.nacks, 0, b)
	notify.Signal(h.freed)
	if len(h.acks)+len(h.nacks) > 0 {
		notify.Signal(h.flush)
	}
	return acks, nacks
}

// close ends answering: what has no answer goes back.
func (h *inFlight) close() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.closed = true
}

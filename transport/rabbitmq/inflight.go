package rabbitmq

import (
	"sync"
	"time"
)

// answerKind is the outcome of a delivery.
type answerKind uint8

const (
	unanswered answerKind = iota
	waiting               // nacked, and not yet due to go back; or being parked
	acked
	nacked   // back to the queue
	rejected // to the retry queue
	flushed  // written to the broker
)

// inFlight holds a receiver's deliveries by tag until their outcomes are flushed.
type inFlight struct {
	wake chan struct{} // signals outcomes to flush

	mu     sync.Mutex
	base   uint64 // tag of kinds[0]; lower tags are flushed
	kinds  []answerKind
	timers map[uint64]*time.Timer
	closed bool
}

func newInFlight() *inFlight {
	return &inFlight{wake: make(chan struct{}, 1), base: 1, timers: map[uint64]*time.Timer{}}
}

// add is called for each delivery, in the order of tags.
func (h *inFlight) add() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.kinds = append(h.kinds, unanswered)
}

// empty reports whether every outcome is flushed.
func (h *inFlight) empty() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.kinds) == 0
}

// flushedThrough reports whether the outcomes of a tag and of all lower ones are flushed.
func (h *inFlight) flushedThrough(tag uint64) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return tag < h.base
}

// answer records the first outcome. It fails after the receiver has ended.
func (h *inFlight) answer(tag uint64, kind answerKind, after time.Duration) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.answeredLocked(tag) {
		return nil
	}
	return h.setLocked(tag, kind, after)
}

// reserve claims the right to resolve a delivery, unless it has an outcome already.
func (h *inFlight) reserve(tag uint64) (bool, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.answeredLocked(tag) {
		return false, nil
	}
	if h.closed {
		return false, errNotInFlight
	}
	h.kinds[tag-h.base] = waiting
	return true, nil
}

// release undoes reserve.
func (h *inFlight) release(tag uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.kinds[tag-h.base] = unanswered
}

func (h *inFlight) resolve(tag uint64, kind answerKind, after time.Duration) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.setLocked(tag, kind, after)
}

func (h *inFlight) setLocked(tag uint64, kind answerKind, after time.Duration) error {
	if h.closed {
		return errNotInFlight
	}
	if kind == nacked && after > 0 {
		h.kinds[tag-h.base] = waiting
		h.timers[tag] = time.AfterFunc(after, func() { h.due(tag) })
		return nil
	}
	h.kinds[tag-h.base] = kind
	h.signal()
	return nil
}

func (h *inFlight) due(tag uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.closed || tag < h.base || h.kinds[tag-h.base] != waiting {
		return
	}
	delete(h.timers, tag)
	h.kinds[tag-h.base] = nacked
	h.signal()
}

func (h *inFlight) answeredLocked(tag uint64) bool {
	return tag < h.base || h.kinds[tag-h.base] != unanswered
}

func (h *inFlight) signal() {
	select {
	case h.wake <- struct{}{}:
	default:
	}
}

// ackFrame is one ack, nack or reject.
type ackFrame struct {
	tag      uint64
	kind     answerKind
	multiple bool
}

// take returns the frames to write. Leading consecutive acks share one frame.
func (h *inFlight) take() []ackFrame {
	h.mu.Lock()
	defer h.mu.Unlock()
	var out []ackFrame
	last := -1 // the last ack of those without a gap
	n := 0
	for ; n < len(h.kinds) && h.kinds[n] >= acked; n++ {
		if h.kinds[n] == acked {
			last = n
		}
	}
	for i, k := range h.kinds {
		switch {
		case k == nacked || k == rejected || k == acked && i > last:
			out = append(out, ackFrame{tag: h.base + uint64(i), kind: k})
			h.kinds[i] = flushed
		case k == acked:
			h.kinds[i] = flushed
		}
	}
	if last >= 0 { // after the nacks below it, which it would ack too
		out = append(out, ackFrame{tag: h.base + uint64(last), kind: acked, multiple: true})
	}
	h.base += uint64(n)
	h.kinds = append(h.kinds[:0], h.kinds[n:]...)
	return out
}

// close accepts no more outcomes. Closing the channel requeues the rest.
func (h *inFlight) close() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.closed = true
	for _, t := range h.timers {
		t.Stop()
	}
}

// flushLoop writes outcomes to the broker in batches.
func (r *receiver) flushLoop() {
	defer close(r.cut)
	for {
		select {
		case <-r.inFlight.wake:
			r.flush()
			r.resizeIfStored()
		case <-r.end:
			r.flush()
			return
		}
	}
}

// flush ignores errors: the channel is lost then, and pump reports it.
func (r *receiver) flush() {
	for _, a := range r.inFlight.take() {
		switch a.kind {
		case acked:
			_ = r.ch.Ack(a.tag, a.multiple)
		default:
			_ = r.ch.Nack(a.tag, false, a.kind == nacked)
		}
	}
}

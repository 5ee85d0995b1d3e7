package broker

import (
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/capbus/gocap/internal/util/notify"
	"github.com/capbus/gocap/transport"
)

// WindowBytes is the size of the unanswered messages at which a receiver stops fetching.
const WindowBytes = 32 << 20

var errEnded = errors.New("the receiver has ended; the message will be delivered again")

// entry is a record that was fetched and is not acknowledged yet.
type entry[R any] struct {
	record  R
	message *transport.Message // for the first delivery
	bytes   int                // of the message
	retry   *time.Timer

	// With cumulative acknowledgements, the entries of a log form a list. The records after
	// this one are acknowledged up to and including through.
	previous, next *entry[R]
	through        R
}

// window tracks the records of one Receive call.
type window[R any] struct {
	size                            int
	log                             func(R) string
	fetchable, deliverable, ackable chan struct{}

	mu        sync.Mutex
	held      map[*entry[R]]struct{}
	newest    map[string]*entry[R] // by log
	queue     []*entry[R]
	delivered int // neither acked nor nacked
	bytes     int // of the queued and the delivered entries
	acks      []R // not confirmed by the broker yet
	closed    bool
}

func newWindow[R any](size int, log func(R) string) *window[R] {
	return &window[R]{
		size: size, log: log, held: map[*entry[R]]struct{}{}, newest: map[string]*entry[R]{},
		fetchable: make(chan struct{}, 1), deliverable: make(chan struct{}, 1), ackable: make(chan struct{}, 1),
	}
}

// capacity returns how many records may be fetched.
func (w *window[R]) capacity() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.bytes >= WindowBytes {
		return 0
	}
	return w.size - w.delivered - len(w.queue) - max(0, len(w.acks)-w.size)
}

// hold registers entries as unacknowledged.
func (w *window[R]) hold(entries []*entry[R]) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, e := range entries {
		w.held[e] = struct{}{}
		e.through = e.record
		if w.log == nil {
			continue
		}
		log := w.log(e.record)
		if e.previous = w.newest[log]; e.previous != nil {
			e.previous.next = e
		}
		w.newest[log] = e
	}
}

// add queues entries for delivery, and acknowledges the unwanted ones.
func (w *window[R]) add(entries []*entry[R], unwanted func(*entry[R]) bool) {
	w.hold(entries)
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, e := range entries {
		if unwanted(e) {
			w.acknowledge(e)
		} else {
			w.enqueue(e)
		}
	}
	notify.Signal(w.deliverable)
}

// enqueue makes an entry deliverable. The caller holds mu.
func (w *window[R]) enqueue(e *entry[R]) {
	w.queue = append(w.queue, e)
	w.bytes += e.bytes
}

// take returns the queued deliveries that fit into the window.
func (w *window[R]) take(decode func(R) *transport.Message, partition func(R) string) []transport.Delivery {
	w.mu.Lock()
	defer w.mu.Unlock()
	batch := make([]transport.Delivery, min(len(w.queue), w.size-w.delivered))
	for i, e := range w.queue[:len(batch)] {
		if e.message == nil {
			e.message = decode(e.record)
		}
		d := &delivery[R]{window: w, entry: e, message: e.message, partition: partition}
		batch[i] = d
		e.message = nil
		if partition != nil {
			batch[i] = partitioned[R]{d}
		}
	}
	w.queue = slices.Delete(w.queue, 0, len(batch))
	w.delivered += len(batch)
	return batch
}

// acknowledge removes an entry. The caller holds mu.
func (w *window[R]) acknowledge(e *entry[R]) {
	delete(w.held, e)
	if e.previous != nil {
		e.previous.through = e.through
		e.previous.next = e.next
	} else {
		w.acks = append(w.acks, e.through)
		notify.Signal(w.ackable)
	}
	switch {
	case e.next != nil:
		e.next.previous = e.previous
	case e.previous != nil:
		w.newest[w.log(e.record)] = e.previous
	case w.log != nil:
		delete(w.newest, w.log(e.record))
	}
	e.previous = nil
	e.next = nil
}

func (w *window[R]) pendingAcks() []R {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.acks)
}

func (w *window[R]) confirmAcks(n int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.acks = slices.Delete(w.acks, 0, n)
	notify.Signal(w.fetchable)
}

func (w *window[R]) unacknowledged() []R {
	w.mu.Lock()
	defer w.mu.Unlock()
	records := make([]R, 0, len(w.held))
	for e := range w.held {
		records = append(records, e.record)
	}
	return records
}

// close makes further calls of Ack and Nack fail.
func (w *window[R]) close() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.closed = true
	for e := range w.held {
		if e.retry != nil {
			e.retry.Stop()
		}
	}
}

type delivery[R any] struct {
	window    *window[R]
	entry     *entry[R]
	message   *transport.Message
	partition func(R) string
	finished  bool // guarded by window.mu
}

// partitioned is a delivery that implements transport.PartitionedDelivery.
type partitioned[R any] struct{ *delivery[R] }

func (d partitioned[R]) Partition() string { return d.partition(d.entry.record) }

func (d *delivery[R]) Message() *transport.Message { return d.message }

func (d *delivery[R]) Ack() error { return d.finish(d.window.acknowledge) }

func (d *delivery[R]) Nack(after time.Duration) error {
	w := d.window
	return d.finish(func(e *entry[R]) {
		e.retry = time.AfterFunc(after, func() {
			w.mu.Lock()
			defer w.mu.Unlock()
			w.enqueue(e)
			notify.Signal(w.deliverable)
		})
	})
}

func (d *delivery[R]) finish(outcome func(*entry[R])) error {
	w := d.window
	w.mu.Lock()
	defer w.mu.Unlock()
	if d.finished {
		return nil
	}
	if w.closed {
		return errEnded
	}
	d.finished = true
	w.delivered--
	w.bytes -= d.entry.bytes
	outcome(d.entry)
	notify.Signal(w.fetchable)
	notify.Signal(w.deliverable)
	return nil
}

package rabbitmq

import (
	"errors"
	"fmt"

	amqp091 "github.com/rabbitmq/amqp091-go"
)

// Prefetch counts messages, not bytes, and amqp091 buffers all of them. Large bodies
// could exhaust memory again after every restart, so the window adapts to their size.

// errResized ends a receiver whose window is to be another one.
var errResized = errors.New("the prefetch window was resized to fit the message sizes")

// weights are the sizes of the bodies that came last, at most a window of them:
// what is unanswered is not much more.
type weights struct {
	sizes []int
	at    int
	sum   int
}

// add notes a body and returns the sum of the window.
func (w *weights) add(size, window int) int {
	w.sum += size
	if len(w.sizes) < window {
		w.sizes = append(w.sizes, size)
		return w.sum
	}
	w.sum -= w.sizes[w.at]
	w.sizes[w.at] = size
	w.at = (w.at + 1) % len(w.sizes)
	return w.sum
}

// fitting is the window for bodies like the last ones, between 1 and maxWindow.
func (w *weights) fitting(limit, maxWindow int) int {
	if len(w.sizes) == 0 || w.sum == 0 {
		return maxWindow
	}
	return max(1, min(maxWindow, int(int64(limit)*int64(len(w.sizes))/int64(w.sum))))
}

// window is what a queue was found to be able to have, at most the given one.
func (s *shared) window(queue string, maxWindow int) int {
	if n, ok := s.windows.Load(queue); ok {
		return min(maxWindow, n.(int))
	}
	return maxWindow
}

// A quorum queue puts returned messages behind those that were returned earlier and still wait. A
// receiver that closes therefore keeps the order only if it has fetched all of those.
const (
	// unlimitedPrefetch is what a quorum queue gives a consumer that has set no limit.
	unlimitedPrefetch = 2000
	// orderOverdraft is the factor by which a window may exceed Config.WindowBytes to keep the order.
	orderOverdraft = 4
)

// coverReturns widens the window to what another program's consumer may have returned.
func (r *receiver) coverReturns(ready int) {
	if r.src.Retry == nil && r.t.cfg.AMQP.Consume.Qos.PrefetchCount <= 1 {
		r.src.Window = max(r.src.Window, r.t.shared.window(r.queue, min(ready, unlimitedPrefetch)))
	}
}

// holdsReturned reports whether an elected receiver has returned messages that are not yet stored. The caller holds mu.
func (r *receiver) holdsReturned() bool {
	return r.consumers != nil && !r.inFlight.flushedThrough(r.lastReturnedTag)
}

// resizeMayReorder reports whether an elected receiver holds returned messages, of which a smaller window could sort
// only a part, or whether messages that an earlier resize has returned may still wait. The caller holds mu.
func (r *receiver) resizeMayReorder() bool {
	if r.holdsReturned() {
		return true
	}
	if !r.src.Ordered || !r.returned {
		return false
	}
	_, resized := r.t.shared.windows.Load(r.queue)
	return resized
}

// weigh notes a body. When the last ones are too much, the receiver ends, and the
// next one has a smaller window. A group without an inbox has a small one anyway.
func (r *receiver) weigh(d amqp091.Delivery) {
	if r.src.Retry != nil {
		return
	}
	r.mu.Lock()
	r.returned = returns(d) > 0
	if r.returned {
		r.lastReturnedTag = d.DeliveryTag
	}
	sum := r.weights.add(len(d.Body), r.src.Window)
	if r.resizeMayReorder() {
		sum /= orderOverdraft
	}
	next := r.weights.fitting(r.t.cfg.WindowBytes, r.maxWindow)
	shrinks := sum > r.t.cfg.WindowBytes && next < r.src.Window
	if shrinks && r.holdsReturned() { // a smaller window could sort fewer of them
		r.postponedWindow = next
		shrinks = false
	}
	r.mu.Unlock()
	if shrinks {
		r.resize(next)
	}
}

// resizeIfStored carries out a postponed resize once the returned messages are stored.
func (r *receiver) resizeIfStored() {
	r.mu.Lock()
	window := r.postponedWindow
	due := window > 0 && !r.holdsReturned()
	r.mu.Unlock()
	if due {
		r.resize(window)
	}
}

// grow ends the receiver if a window that was made smaller can be twice as large,
// by as many messages as it holds: that nothing comes says nothing.
func (r *receiver) grow() {
	if r.src.Window >= r.maxWindow || r.src.Retry != nil {
		return
	}
	r.mu.Lock()
	ready := len(r.weights.sizes) >= r.src.Window && !r.resizeMayReorder()
	next := r.weights.fitting(r.t.cfg.WindowBytes, r.maxWindow)
	r.mu.Unlock()
	if ready && (next >= 2*r.src.Window || next == r.maxWindow) {
		r.resize(next)
	}
}

// resize cancels the consumer, because a new prefetch applies only to a new one.
// Buffered messages are still delivered, except in an ordered group, where the next
// consumer would overtake them.
func (r *receiver) resize(window int) {
	r.resized.Do(func() {
		r.t.shared.windows.Store(r.queue, window)
		if r.src.Ordered {
			r.lose(fmt.Errorf("%w: %d messages", errResized, window))
			return
		}
		if err := r.ch.Cancel(r.tag, true); err != nil {
			r.lose(err)
		}
	})
}

package txlimit

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// longWait is the wait for a connection from which a Hold lasts two such waits at once. Shorter ones only count
	// towards an average, because a Hold that ends early then costs the bus little, and one that stops the pool costs more.
	longWait = 500 * time.Millisecond
	// MaxHold bounds that length.
	MaxHold = 30 * time.Second
)

// Hold says until when the buses of a pool may keep connections. Only a connection that has come through the
// pool's queue extends that time, so it ends if all users of the pool wait for a kept one.
type Hold struct {
	// Waited is the buses' own part of Usage.Waited, in nanoseconds.
	Waited atomic.Int64
	// Buses counts those that are starting or running.
	Buses atomic.Int64

	mu     sync.Mutex
	period time.Duration
	until  time.Time
	lapsed time.Time // the end of the previous hold, which may itself have caused the waits before then
	queued map[context.Context]context.CancelFunc
}

// Left returns the remaining time, which is not positive if nothing may be kept.
func (h *Hold) Left() time.Duration {
	h.mu.Lock()
	defer h.mu.Unlock()
	return time.Until(h.until)
}

// Queue returns the context for a wait in the pool's queue, which End cancels. The caller reports the result to done.
func (h *Hold) Queue(ctx context.Context) (_ context.Context, done func(served bool)) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.queued == nil {
		h.queued = map[context.Context]context.CancelFunc{}
	}
	begun := time.Now()
	ctx, cancel := context.WithTimeout(ctx, MaxStall)
	h.queued[ctx] = cancel
	return ctx, func(served bool) {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.Waited.Add(int64(time.Since(begun)))
		if served && ctx.Err() == nil {
			h.extend(begun)
		}
		cancel()
		delete(h.queued, ctx)
	}
}

func (h *Hold) extend(begun time.Time) {
	now := time.Now()
	if !now.Before(h.until) {
		h.period = 0
		h.lapsed = h.until
	}
	waited := min(now.Sub(begun), now.Sub(h.lapsed))
	wanted := min(2*waited, MaxHold)
	h.period += (wanted - h.period) / 4
	if waited >= longWait {
		h.period = max(h.period, wanted)
	}
	h.until = now.Add(h.period)
}

// End is called when the last bus has stopped. A later wait begins a new hold.
func (h *Hold) End() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.until = time.Time{}
	for _, cancel := range h.queued {
		cancel()
	}
}

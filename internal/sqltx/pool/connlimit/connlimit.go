// Package connlimit limits how many database connections the background work of a bus uses at once.
// The bus puts its Limiter into its contexts, and a storage runs its statements through Do.
package connlimit

import (
	"context"
	"fmt"
	"math"
	"sync"
	"time"
)

const (
	// growAfter is how long a call waits before it raises the limit, and the least time between two
	// increases. Without them, a few statements that wait for a lock would stop all others.
	growAfter = 250 * time.Millisecond
	// shrinkAfter is the time from the last increase until the limit returns to its initial value.
	shrinkAfter = time.Minute
	// A call with a deadline raises the limit in any case before it has waited for 1/waitShare of its
	// time. Otherwise a health check could time out behind many blocked statements.
	waitShare = 4
	// A database is distant while no call has taken less than nearCall for nearFor. The waits of its
	// calls then add up, and are forgiven at 1/toleratedShare of the time that passes.
	nearCall, nearFor = 4 * time.Millisecond, 10 * time.Second
	toleratedShare    = 20
)

// Limiter is a semaphore that grows while its callers wait for long. A nil Limiter has no limit. It
// is safe for concurrent use.
type Limiter struct {
	// Adaptive, if set before the first use, also raises the limit after many short waits for a distant
	// database. Its connections spend their time on the network, so more of them add no load.
	Adaptive bool

	free chan struct{} // has an element for each call that may start

	mu    sync.Mutex
	extra int // by how much the limit is raised
	grown time.Time

	near   time.Time     // when a call last took less than nearCall
	waited time.Duration // the sum of the recent waits
	summed time.Time     // when that was updated
}

// New returns a Limiter for n connections, or nil if n is not positive.
func New(n int) *Limiter {
	if n <= 0 {
		return nil
	}
	l := &Limiter{free: make(chan struct{}, math.MaxInt32)} // its elements take no memory
	for range min(n, math.MaxUint16) {
		l.free <- struct{}{}
	}
	return l
}

type key struct{}

// Context returns a context whose calls of Do share the limit.
func (l *Limiter) Context(ctx context.Context) context.Context {
	return context.WithValue(ctx, key{}, l)
}

// Exempt returns a context whose calls of Do never wait.
func Exempt(ctx context.Context) context.Context { return (*Limiter)(nil).Context(ctx) }

// InBus reports whether ctx derives from Context or Exempt, and so belongs to the work of a bus.
func InBus(ctx context.Context) bool { return ctx.Value(key{}) != nil }

// Do calls f once the limit of ctx allows that, unless ctx ends first. If f calls Do, it must
// pass an Exempt context, or it waits for itself.
func Do(ctx context.Context, f func() error) error {
	l, _ := ctx.Value(key{}).(*Limiter)
	if l == nil {
		return f()
	}
	if !l.acquire(ctx) {
		return fmt.Errorf("wait for a database connection: %w", ctx.Err())
	}
	defer l.release()
	begun := time.Now()
	err := f()
	if err == nil && time.Since(begun) < nearCall {
		l.mu.Lock()
		l.near = begun
		l.mu.Unlock()
	}
	return err
}

func (l *Limiter) acquire(ctx context.Context) bool {
	select {
	case <-l.free:
		return true
	default:
	}
	patience := time.Duration(math.MaxInt64)
	if end, ok := ctx.Deadline(); ok {
		patience = time.Until(end) / waitShare
	}
	start, tick := time.Now(), time.NewTicker(growAfter)
	defer tick.Stop()
	for {
		select {
		case <-l.free:
			l.addWait(time.Since(start))
			return true
		case <-ctx.Done():
			return false
		case <-tick.C:
			if l.grow(time.Since(start)+growAfter > patience) {
				return true
			}
		}
	}
}

// grow raises the limit for its caller, unless another one just did and the caller can wait.
func (l *Limiter) grow(urgent bool) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !urgent && time.Since(l.grown) < growAfter {
		return false
	}
	l.extra++
	l.grown = time.Now()
	return true
}

// addWait raises the limit once the waits for a distant database amount to growAfter.
func (l *Limiter) addWait(d time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	if l.near.IsZero() { // the statements of a start must not leave an idle instance with more connections
		l.near = now
	}
	if !l.Adaptive || now.Sub(l.near) < nearFor {
		return
	}
	l.waited = max(0, l.waited-now.Sub(l.summed)/toleratedShare) + d
	l.summed = now
	if l.waited >= growAfter {
		l.extra++
		l.grown = now
		l.waited = 0
		l.free <- struct{}{}
	}
}

func (l *Limiter) release() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.extra > 0 && time.Since(l.grown) >= shrinkAfter {
		l.extra--
		return
	}
	l.free <- struct{}{}
}

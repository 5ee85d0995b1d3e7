package txlimit

import (
	"context"
	"errors"
	"sync"
	"time"
)

const (
	// minSpareWait and maxSpareWait bound the wait for a spare connection, during which the pool may have none for others.
	minSpareWait = 250 * time.Millisecond
	maxSpareWait = 2 * time.Second
	// raiseAfter is the time from a wait in vain until a further transaction is tried.
	raiseAfter = 5 * time.Second
)

// Hidden describes a pool that may take its connections from another one, whose limit it does not report.
type Hidden struct {
	// Suspected reports whether the pool looks like that at present.
	Suspected func() bool
	// Touch takes a connection and returns it at once.
	Touch func(ctx context.Context) error
}

// Learned limits the handlers' transactions on a Hidden pool. A transaction may stay open only if the pool has
// yielded a further connection since it began. That holds for the newest one too, so together they leave one free.
// The limit only keeps too many from trying. It is safe for concurrent use.
type Learned struct {
	pool Hidden

	mu      sync.Mutex
	limit   int       // how many transactions are thought to leave a connection
	entered int       // transactions that are open or about to begin
	lowered time.Time // when a transaction last found no spare connection
	waiting Waiters[struct{}]
}

// LearnedOf returns the limit that all buses on a pool share, or nil unless the pool may hide one.
func LearnedOf(pool Pool) *Learned {
	if pool.hidden.Touch == nil {
		return nil
	}
	return &OfPool(pool, 0).learned
}

// Enter waits until a transaction may begin, and reports false if ctx ends first. The caller begins it, asks
// LeavesSpare, and calls Leave when it has ended.
func (l *Learned) Enter(ctx context.Context) bool {
	admitted := make(chan struct{}, 1)
	l.change(func() { l.waiting = append(l.waiting, admitted) })
	_, entered := l.waiting.Await(ctx, &l.mu, admitted)
	return entered
}

// Leave undoes Enter.
func (l *Learned) Leave() { l.change(func() { l.entered-- }) }

// LeavesSpare reports whether a transaction that has just begun may stay open. queued is how long it took to begin,
// because the next connection of a busy pool takes about as long. A lone transaction always may.
func (l *Learned) LeavesSpare(ctx context.Context, queued time.Duration) bool {
	l.mu.Lock()
	entered := l.entered
	l.mu.Unlock()
	if entered > 1 && l.pool.Suspected() && l.isExhausted(ctx, min(minSpareWait+2*queued, maxSpareWait)) {
		l.change(func() {
			l.limit = max(1, min(l.limit, l.entered-1))
			l.lowered = time.Now()
		})
		time.AfterFunc(raiseAfter, func() { l.change(func() {}) })
		return false
	}
	l.change(func() { l.limit = max(l.limit, min(entered, l.limit+1)) })
	return true
}

// isExhausted is false after an error such as a hook's refusal, because that did not wait for a connection.
func (l *Learned) isExhausted(ctx context.Context, wait time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	return l.pool.Touch(ctx) != nil && errors.Is(ctx.Err(), context.DeadlineExceeded)
}

func (l *Learned) admits() bool {
	mayRaise := l.entered == l.limit && time.Since(l.lowered) >= raiseAfter
	return l.entered < l.limit || mayRaise || !l.pool.Suspected()
}

// change calls f under the lock, and then admits the waiters that it can.
func (l *Learned) change(f func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f()
	for len(l.waiting) > 0 && l.admits() {
		l.entered++
		l.waiting.Serve(struct{}{})
	}
}

// Package testwait waits for conditions in tests. Its limits only end a test that
// would otherwise hang; they say nothing about how fast the code must be.
package testwait

import (
	"testing"
	"time"
)

// Timeout bounds every wait for an expected event.
const Timeout = 2 * time.Minute

const (
	interval  = 10 * time.Millisecond
	maxCharge = 500 * time.Millisecond
)

// Budget limits a polling loop. An iteration is charged at most half a second, so that
// a stalled machine does not fail the test.
type Budget struct {
	left time.Duration
	last time.Time
}

// NewBudget starts a budget of d.
func NewBudget(d time.Duration) *Budget { return &Budget{d, time.Now()} }

// Spent charges one iteration, and reports whether the budget is used up.
func (b *Budget) Spent() bool {
	b.left -= min(time.Since(b.last), maxCharge)
	b.last = time.Now()
	return b.left < 0
}

// Exclude leaves d, which has just passed, out of the current iteration's charge.
func (b *Budget) Exclude(d time.Duration) { b.last = b.last.Add(d) }

// Poll calls cond until it holds, and reports false if the budget is used up first.
func (b *Budget) Poll(cond func() bool) bool {
	for !cond() {
		if b.Spent() {
			return false
		}
		time.Sleep(interval)
	}
	return true
}

// Eventually waits until cond holds. It fails the test after Timeout.
func Eventually(tb testing.TB, what string, cond func() bool) {
	tb.Helper()
	if !NewBudget(Timeout).Poll(cond) {
		tb.Fatalf("timed out after %s waiting until: %s", Timeout, what)
	}
}

// WhileProgressing waits until cond holds. It fails the test if count does not grow
// for Timeout.
func WhileProgressing(tb testing.TB, what string, count func() int, cond func() bool) {
	tb.Helper()
	for done := cond(); !done; {
		last := count()
		if !NewBudget(Timeout).Poll(func() bool { done = cond(); return done || count() > last }) {
			tb.Fatalf("no progress for %s (count %d) while waiting until: %s", Timeout, last, what)
		}
	}
}

// Receive returns the next value of c. It fails the test after Timeout.
func Receive[T any](tb testing.TB, what string, c <-chan T) (v T) {
	tb.Helper()
	for b := NewBudget(Timeout); !b.Spent(); {
		select {
		case v = <-c:
			return v
		case <-time.After(maxCharge):
		}
	}
	tb.Fatalf("timed out after %s waiting for: %s", Timeout, what)
	return v
}

// Call returns the result of f, which runs in its own goroutine and so must not end the
// test. It fails the test if f has not returned after Timeout.
func Call[T any](tb testing.TB, what string, f func() T) T {
	tb.Helper()
	result := make(chan T, 1)
	go func() { result <- f() }()
	return Receive(tb, what, result)
}

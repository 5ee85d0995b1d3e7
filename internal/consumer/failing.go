package consumer

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/capbus/gocap/storage"
)

const (
	// failingAfter is the number of consecutive failed attempts from which a subscription is reported.
	failingAfter = 10
	// failingFor is how long it is reported after the last of them.
	failingFor = 10 * time.Minute
	// rateWindow is the time over which a high rate of failures must last to be reported.
	rateWindow = 5 * time.Minute
)

// failures counts a subscription's failed attempts since its last success. It is safe for concurrent use.
type failures struct {
	mu    sync.Mutex
	count int
	at    time.Time  // of the last one
	row   storage.ID // zero without an inbox
	text  string

	window, previous results
	expiries         expiries
}

// results counts the attempts from a failure on.
type results struct {
	since             time.Time
	failed, succeeded int
}

func (f *failures) add(row storage.ID, err error) {
	text := storage.CleanError(err.Error())
	f.mu.Lock()
	defer f.mu.Unlock()
	f.count, f.at, f.row, f.text = f.count+1, time.Now(), row, text
	if f.window.failed++; f.window.failed == 1 {
		f.window = results{since: f.at, failed: 1}
	}
}

// reset is called after a success. The announcement of a broadcast is one, but its message can still expire.
func (f *failures) reset(handled bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if handled {
		f.expiries = expiries{}
	}
	f.count = 0
	f.window.succeeded++
}

// lastingRate returns the last complete window, and whether most of its attempts have failed and
// failures continue. A subscription without any success is reported as failing instead.
func (f *failures) lastingRate() (r results, high bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.window.failed > 0 && time.Since(f.window.since) >= rateWindow {
		f.previous, f.window = f.window, results{}
	}
	if time.Since(f.at) >= warnFor {
		f.previous = results{}
	}
	r = f.previous
	return r, r.failed >= max(failingAfter, r.succeeded) && r.succeeded > 0
}

// FailureState describes the recent failures of a subscription in this instance.
type FailureState struct {
	Group, Subscriber string
	HasBreaker        bool
	Open              time.Time // its breaker has been open since then; zero if it is not
	Failures          int       // consecutive failed attempts; 0 if they are too few or too old to report
	LastError         string    // set if Open or Failures is

	row storage.ID
}

// FailureStates returns the state of each subscription.
func (c *Consumer) FailureStates() (states []FailureState) {
	for _, g := range c.groups {
		for _, rt := range g.routes {
			states = append(states, rt.failureState())
		}
	}
	return states
}

func (rt *route) failureState() FailureState {
	s := FailureState{Group: rt.Group, Subscriber: rt.Name, HasBreaker: rt.breaker != nil, Open: rt.breaker.OpenSince()}
	f := &rt.failures
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.count >= failingAfter && time.Since(f.at) < failingFor {
		s.Failures = f.count
	}
	if s.Failures > 0 || !s.Open.IsZero() {
		s.LastError, s.row = f.text, f.row
	}
	return s
}

// ReviewFailures closes the breakers that have no message left to probe with, warns of a lasting high
// rate of failures, and drops the reported errors of erased rows, which may quote their content.
// It reads nothing unless an error is reported.
func (c *Consumer) ReviewFailures(ctx context.Context) {
	for _, rt := range c.queues {
		if rt.pool.queue.Load(rt).Rows == 0 && rt.breaker.CloseIfIdle() {
			rt.BreakerClosed(ctx)
		}
		if r, high := rt.failures.lastingRate(); high {
			c.warn(ctx, "most attempts of a subscription fail", rt.LogKey(), fmt.Sprintf("%d of %d attempts of subscription %s of group %s have failed in %s, and "+
				"its messages fail permanently when they have used up their attempts; fix the cause, or pause the group", r.failed, r.failed+r.succeeded, rt.Name, rt.Group, rateWindow))
		}
		row := rt.failureState().row
		if row == (storage.ID{}) || c.store.operator == nil {
			continue
		}
		l, err := c.store.operator.List(ctx, storage.Filter{Box: storage.Inbox, IDs: []storage.ID{row}}, storage.Page{Limit: 1})
		if err == nil && (len(l.Rows) == 0 || l.Rows[0].Erased) {
			rt.failures.forget(row)
		}
	}
}

func (f *failures) forget(row storage.ID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.row == row {
		f.row, f.text = storage.ID{}, "the message that failed last was erased or deleted"
	}
}

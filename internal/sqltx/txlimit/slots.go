package txlimit

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// recheck is how often waiters are checked while the pool's usage keeps them from a free slot.
	recheck = 10 * time.Millisecond
	// longHandlers is how long no handler must have begun or ended before a request may exceed the limit.
	longHandlers = time.Second
	// requestsExpected is how long after the last request handlers leave a slot for the next, so that it need
	// not exceed the limit. They do so only if there are at least spareFrom slots.
	requestsExpected, spareFrom = time.Minute, 8
)

// Usage describes a pool at one moment.
type Usage struct {
	// Limit is 0 if the pool has none.
	Limit, InUse int
	// Waited is the sum of all waits for a connection that have ended.
	Waited time.Duration
}

// Full reports whether a further statement has to wait.
func (u Usage) Full() bool { return u.Limit > 0 && u.InUse >= u.Limit }

// Class is the kind of code that wants a slot.
type Class uint8

// The classes.
const (
	Handler Class = iota // an inbox transaction
	Request              // JoinTx or InTx
	classes
)

// Slots is the budget of a pool for transactions and for the connections that buses keep. It leaves a connection
// for other statements. Handlers come first until they have half of it, and beyond that only take what the
// application leaves. It is safe for concurrent use.
type Slots struct {
	size  int          // 0 if there is no limit
	usage func() Usage // nil if the pool does not report it

	engines atomic.Int64 // see InEngine

	mu        sync.Mutex
	taken     [classes]int
	waiting   [classes][]chan struct{} // oldest first
	reserved  int                      // see TryReserve
	kept      [classes]int             // the slots that a class must leave free; see AddKept
	beginning int                      // handlers that have a slot but no connection yet
	moved     time.Time                // when a handler last took or left a slot
	requested time.Time                // when a request last left a slot
	timer     *time.Timer              // nil unless a recheck is due
}

// Size returns the number of slots, or 0 if there is no limit.
func (s *Slots) Size() int { return s.size }

// Usage returns that of the pool, or the zero value.
func (s *Slots) Usage() Usage {
	if s.usage == nil {
		return Usage{}
	}
	return s.usage()
}

// LimitsRequests reports whether requests need a slot. With one slot, as on SQLite, they do not.
func (s *Slots) LimitsRequests() bool { return s.size > 1 && s.usage != nil }

// Counts returns how many of a class have a slot, and how many wait for one.
func (s *Slots) Counts(c Class) (taken, waiting int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.taken[c], len(s.waiting[c])
}

// TryEnter takes a slot if that needs no wait. A Handler then calls Connected. Size must not be 0.
func (s *Slots) TryEnter(c Class) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.waiting[c]) > 0 || !s.admits(c) {
		return false
	}
	s.take(c)
	return true
}

// Enter is TryEnter, but waits until ctx ends.
func (s *Slots) Enter(ctx context.Context, c Class) bool {
	admitted := make(chan struct{})
	s.change(func() { s.waiting[c] = append(s.waiting[c], admitted) })
	select {
	case <-admitted:
		return true
	case <-ctx.Done():
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	i := slices.Index(s.waiting[c], admitted)
	if i >= 0 {
		s.waiting[c] = slices.Delete(s.waiting[c], i, i+1)
	}
	return i < 0
}

// Connected is called when a handler's transaction has begun, or has failed to.
func (s *Slots) Connected() { s.change(func() { s.beginning-- }) }

// Leave returns a slot.
func (s *Slots) Leave(c Class) {
	s.change(func() {
		s.taken[c]--
		if c == Handler {
			s.moved = time.Now()
		} else {
			s.requested = time.Now()
		}
	})
}

// TryReserve takes a slot for a further heartbeat connection, if one is free.
func (s *Slots) TryReserve() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	free := s.used() < s.size
	if free {
		s.reserved++
	}
	return free
}

// Unreserve undoes TryReserve.
func (s *Slots) Unreserve() { s.change(func() { s.reserved-- }) }

// AddKept counts connections that a bus keeps, or is about to, outside any slot. As many slots stay free,
// except that handlers may use those that are kept for them.
func (s *Slots) AddKept(n int, forHandlers bool) {
	s.change(func() {
		s.kept[Request] += n
		if !forHandlers {
			s.kept[Handler] += n
		}
	})
}

// Fits reports whether n kept connections still leave one for other statements.
func (s *Slots) Fits(n int) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.used()+n <= s.size
}

// InEngine runs f, which uses a connection for the bus's own statements. Handlers do not yield to those.
func (s *Slots) InEngine(f func() error) error {
	s.engines.Add(1)
	defer s.change(func() { s.engines.Add(-1) })
	return f()
}

func (s *Slots) used() int { return s.taken[Handler] + s.taken[Request] + s.reserved }

func (s *Slots) take(c Class) {
	s.taken[c]++
	if c == Handler {
		s.beginning++
		s.moved = time.Now()
	}
}

func (s *Slots) handlersComeFirst() bool { return s.taken[Handler] < max(s.size/2, 1) }

func (s *Slots) admits(c Class) bool {
	free := s.size - s.used() - s.kept[c]
	if c == Request {
		if s.taken[Request] == 0 { // handlers must not stop all requests, which they may be waiting for
			return s.used() < s.size || time.Since(s.moved) >= longHandlers
		}
		return free > 0 && (len(s.waiting[Handler]) == 0 || !s.handlersComeFirst())
	}
	if s.taken[Request] == 0 && s.size >= spareFrom && time.Since(s.requested) < requestsExpected {
		free--
	}
	return free > 0 && (s.handlersComeFirst() || len(s.waiting[Request]) == 0 && s.poolHasSpare())
}

// poolHasSpare reports whether another handler would leave a connection that the application does not use.
func (s *Slots) poolHasSpare() bool {
	u := s.Usage()
	free := u.Limit - u.InUse - s.beginning
	return u.Limit == 0 || free > 0 && free+int(s.engines.Load()) > 1
}

// change calls f under the lock, and then admits the waiters that it can.
func (s *Slots) change(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
	for c := range classes {
		for len(s.waiting[c]) > 0 && s.admits(c) {
			s.take(c)
			close(s.waiting[c][0])
			s.waiting[c] = s.waiting[c][1:]
		}
	}
	handlersYield := len(s.waiting[Handler]) > 0 && s.used() < s.size
	requestsExcluded := len(s.waiting[Request]) > 0 && s.taken[Request] == 0
	if s.timer == nil && (handlersYield || requestsExcluded) {
		s.timer = time.AfterFunc(recheck, func() { s.change(func() { s.timer = nil }) })
	}
}

package txlimit

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/capbus/gocap/internal/diag/callsite"
)

const (
	// recheck is how often waiters are checked while time or the pool's usage can admit them.
	recheck = 10 * time.Millisecond
	// longHandlers is how long no transaction must have begun or ended before a lone request may exceed the limit.
	longHandlers = time.Second
	// MaxStall is that time in all other cases.
	MaxStall = 2 * MaxHold
	// stalledAfter is how long no request must have begun or ended before waiting ones come before handlers.
	stalledAfter = 5 * time.Second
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
	Handler   Class = iota // an inbox transaction
	Request                // JoinTx or InTx
	Heartbeat              // the dedicated connection of a further store
	excess                 // a Request that has entered beyond the limit
	classes
)

// Ticket stands for a slot.
type Ticket struct {
	Class Class // for Leave
	// Stalled means that the slot was granted only because other requests have long made no progress.
	Stalled bool
}

// Slots is the budget of a pool for transactions. It leaves a connection for other statements, and from the first
// request on, handlers leave a slot for requests. Handlers come first until they have half of the slots, and beyond
// that only take what the application leaves. It is safe for concurrent use.
type Slots struct {
	Hold Hold
	// Callers are the goroutines that are inside a request of this pool.
	Callers callsite.Nesting
	// IdleKept counts the connections that the pool's keepers have and do not use.
	IdleKept atomic.Int64

	size  int          // 0 if there is no limit
	usage func() Usage // nil if the pool does not report it

	learned Learned // see LearnedOf

	engines atomic.Int64 // see InEngine

	mu        sync.Mutex
	taken     [classes]int
	waiting   [classes]Waiters[Ticket]
	moved     [classes]time.Time // when a slot was last taken or left
	asked     bool               // a request has arrived
	beginning int                // handlers that have a slot but no connection yet
	timer     *time.Timer        // nil unless a recheck is due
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

// TryEnter takes a slot for a transaction if one is free and nobody of the class waits. It does not wait.
func (s *Slots) TryEnter(c Class) (Ticket, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.asked = s.asked || c == Request
	if len(s.waiting[c]) > 0 || !s.admits(c) {
		return Ticket{}, false
	}
	return s.take(c), true
}

// Enter waits for a slot, and reports false if ctx ends first. A Handler then calls Connected. Size must not be 0.
func (s *Slots) Enter(ctx context.Context, c Class) (Ticket, bool) {
	admitted := make(chan Ticket, 1)
	s.change(func() {
		s.waiting[c] = append(s.waiting[c], admitted)
		s.asked = s.asked || c == Request
	})
	return s.waiting[c].Await(ctx, &s.mu, admitted)
}

// Connected is called when a handler's transaction has begun, or has failed to.
func (s *Slots) Connected() { s.change(func() { s.beginning-- }) }

// Leave returns a slot.
func (s *Slots) Leave(c Class) {
	s.change(func() {
		s.taken[c]--
		s.moved[c] = time.Now()
	})
}

// InEngine runs f, which uses a connection for the bus's own statements. Handlers do not yield to those.
func (s *Slots) InEngine(f func() error) error {
	s.engines.Add(1)
	defer s.change(func() { s.engines.Add(-1) })
	return f()
}

// Stuck reports whether the open transactions may all be waiting for an idle kept connection: together they leave
// the pool none, and no transaction has begun or ended for a while.
func (s *Slots) Stuck() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	leaveNone := s.used()+int(s.IdleKept.Load()) > s.size
	return leaveNone && min(time.Since(s.moved[Handler]), time.Since(s.moved[Request])) >= longHandlers
}

func (s *Slots) requests() int { return s.taken[Request] + s.taken[excess] }

func (s *Slots) used() int { return s.taken[Handler] + s.requests() + s.taken[Heartbeat] }

func (s *Slots) take(c Class) Ticket {
	ticket := Ticket{Class: c}
	if c == Handler {
		s.beginning++
	} else if s.used() >= s.size {
		ticket = Ticket{Class: excess, Stalled: s.requests() > 0}
	}
	s.taken[ticket.Class]++
	s.moved[ticket.Class] = time.Now()
	return ticket
}

// handlersComeFirst is false while requests are stalled, because those with a slot may wait for those without.
func (s *Slots) handlersComeFirst() bool {
	stalled := len(s.waiting[Request]) > 0 && time.Since(s.moved[Request]) >= stalledAfter
	return s.taken[Handler] < max(s.size/2, 1) && !stalled
}

func (s *Slots) admits(c Class) bool {
	free := s.size - s.used() - s.leftBy(c)
	if free <= 0 {
		return c != Heartbeat && s.mayExceed(c)
	}
	return c != Handler || s.handlersComeFirst() || len(s.waiting[Request]) == 0 && s.poolHasSpare()
}

// leftBy returns how many slots a class must leave free. Queued requests would otherwise take a handler's slot
// between two of its messages, and leave the engines a single connection.
func (s *Slots) leftBy(c Class) int {
	switch {
	case c == Handler && s.requests() == 0 && s.asked:
		return 1
	case c != Request, len(s.waiting[Request]) <= 1, !s.handlersComeFirst():
		return 0
	}
	n := int(s.engines.Load())
	if time.Since(s.moved[Handler]) < recheck {
		n = max(n, 1)
	}
	return min(n, s.size/2-s.taken[Handler])
}

// mayExceed reports whether a waiter gets the connection or slot that it should leave. That ends a deadlock if the open
// transactions wait for the waiter, but causes one if they are only slow and all need that connection later.
func (s *Slots) mayExceed(c Class) bool {
	idle := time.Since(s.moved[Request])
	if c == Handler || s.taken[Handler] > 0 { // neither class must postpone the other by exceeding the limit
		idle = min(idle, time.Since(s.moved[Handler]))
	}
	if c == Request && s.taken[excess] > 0 {
		idle = min(idle, time.Since(s.moved[excess]))
	}
	switch {
	case c == Handler:
		return idle >= MaxStall && (s.used() < s.size || s.taken[Handler] == 0 && s.requests() > 0)
	case s.requests() == 0:
		return idle >= longHandlers
	}
	return idle >= MaxStall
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
			s.waiting[c].Serve(s.take(c))
		}
	}
	handlersYield := len(s.waiting[Handler]) > 0 && s.taken[Handler] < s.size
	if s.timer == nil && (handlersYield || len(s.waiting[Request]) > 0) {
		s.timer = time.AfterFunc(recheck, func() { s.change(func() { s.timer = nil }) })
	}
}

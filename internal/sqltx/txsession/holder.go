package txsession

import (
	"errors"
	"slices"
	"time"

	"github.com/capbus/gocap/internal/sqltx/sqlkind"
)

// The transactions of repositories share one database session, so row locks do not separate them. Instead,
// such a transaction holds the session from its first statement to its end, and other goroutines wait.
//
// The holder may itself be waiting for those goroutines. So they proceed once it has been idle for a while.
// If they could then have changed what it relies on, its next statement fails the whole transaction.

const (
	// idleLimit is how long a holder must be idle before other goroutines proceed.
	idleLimit = 3 * time.Second
	// childIdleLimit replaces it for a statement of the holder's own goroutines that cannot affect the holder.
	// It is not zero, because they may be older than its transaction, which a stack trace does not show.
	childIdleLimit = 20 * time.Millisecond
)

var errInterleaved = errors.New("a repository's transaction was idle for " + idleLimit.String() + ", and another goroutine has written or locked " +
	"before its next statement, which could lose an update; make slow calls outside that transaction, or run the other statements in it or after it")

// holder is the state of a savepoint from Scope.Begin that decides who waits for it.
type holder struct {
	beginner  uint64 // the goroutine that has begun it
	goroutine uint64 // the one that may nest other transactions in it: the beginner, or the last one to lock in it
	strict    bool   // its isolation level protects even what it has only read

	active time.Time // the end of its last statement; zero before the first

	// These say what it relies on.
	everything bool     // it has made a SET LOCAL, a strict read, or a statement that is not understood
	anyRows    bool     // it has locked rows of an unknown table
	tables     []string // it has changed, and so locked, existing rows of these

	outwaited   bool // a goroutine has stopped waiting for it, so reads no longer wait
	interleaved bool // its next statement fails
}

// request is a statement that wants the session.
type request struct {
	scope Scope
	kind  sqlkind.Kind

	// For kind Write, these are the results of sqlkind's Overwrites.
	overwrites bool
	table      string

	caller goroutine     // zero until it is needed
	wake   chan struct{} // nil until it has to wait
}

// goroutine must first be called by the goroutine that has made the request.
func (r *request) goroutine() goroutine {
	if r.caller.id == 0 {
		r.caller = currentGoroutine()
	}
	return r.caller
}

// relation is how a request stands to a holder.
type relation uint8

const (
	inside    relation = iota // it is a statement of the holder's transaction
	nested                    // it comes from the holder's goroutine
	awaited                   // it comes from another holder, for which this one may be waiting, and cannot affect this one
	harmless                  // it comes from a goroutine that the holder has started, and cannot affect the holder
	competing                 // all others
)

func (sp *savepoint) relationOf(r *request) relation {
	if r.scope.sp.within(sp) {
		return inside
	}
	h := sp.holder
	g := r.goroutine()
	related := g.id == h.beginner || g.parent == h.beginner || g.parent == h.goroutine
	switch {
	case g.id == h.goroutine:
		return nested
	case h.isAffectedBy(r):
		return competing
	case sp.mayWaitFor(r.scope.sp):
		return awaited
	case related:
		return harmless
	}
	return competing
}

// mayWaitFor reports whether a statement of sp is waiting, and other is part of a holder that could be the reason.
func (sp *savepoint) mayWaitFor(other *savepoint) bool {
	s := sp.session
	return slices.ContainsFunc(s.holders, func(holder *savepoint) bool { return other.within(holder) && !sp.within(holder) }) &&
		slices.ContainsFunc(s.waiting, func(r *request) bool { return r.scope.sp.within(sp) })
}

// isAffectedBy reports whether a separate connection might have had to wait for the holder, or have had other settings.
func (h *holder) isAffectedBy(r *request) bool {
	switch {
	case r.kind == sqlkind.Read:
		return false
	case h.everything:
		return true
	case r.kind == sqlkind.Write && !r.overwrites:
		return false
	case r.table == "":
		return h.anyRows || len(h.tables) > 0
	}
	return h.anyRows || slices.Contains(h.tables, r.table)
}

// relyOn notes a statement of the holder's transaction, and reports whether it reads with a lock or may do so.
func (h *holder) relyOn(r *request) (locks bool) {
	switch {
	case r.kind == sqlkind.Read && !h.strict, r.kind == sqlkind.Write && !r.overwrites:
		return false
	case r.table != "":
		if !slices.Contains(h.tables, r.table) {
			h.tables = append(h.tables, r.table)
		}
		return false
	case r.kind == sqlkind.Write, r.kind == sqlkind.Lock && !h.strict:
		h.anyRows = true
	default:
		h.everything = true
	}
	return true
}

// delay returns how much longer a request must wait, unless a holder ends or makes another statement.
func (s *Session) delay(r *request, now time.Time) (longest time.Duration) {
	if s.sealed || s.failure != nil || !r.scope.sp.isOpen() {
		return 0
	}
	for _, sp := range s.holders {
		var limit time.Duration
		switch relation := sp.relationOf(r); {
		case r.kind == sqlkind.Read && sp.holder.outwaited:
		case relation == harmless:
			limit = childIdleLimit
		case relation == competing:
			limit = idleLimit
		}
		longest = max(longest, limit-now.Sub(sp.holder.active))
	}
	return longest
}

// noteStatement is called after a request has run.
func (s *Session) noteStatement(r *request) {
	for sp := r.scope.sp; sp != nil; sp = sp.parent {
		if sp.holder != nil && sp.holder.active.IsZero() && sp.isOpen() {
			s.holders = append(s.holders, sp)
		}
	}
	for _, sp := range s.holders {
		h := sp.holder
		switch sp.relationOf(r) {
		case inside:
			if h.relyOn(r) && sp == r.scope.sp {
				h.goroutine = r.goroutine().id
			}
			h.active = time.Now()
		case nested, awaited:
			h.active = time.Now()
		case competing:
			h.outwaited = true
			h.interleaved = h.interleaved || r.kind != sqlkind.Read
		case harmless:
		}
	}
}

// isInterleaved reports whether a competing goroutine has written or locked since the last statement of sp.
func (sp *savepoint) isInterleaved() bool {
	return sp != nil && (sp.holder != nil && sp.holder.interleaved || sp.parent.isInterleaved())
}

package engine

import (
	"maps"
	"slices"
	"sync"

	"github.com/capbus/gocap/storage"
)

// InFlight is the set of rows that this process is working on. It also remembers rows
// completed since the oldest open poll began, so that a stale read cannot start them
// again. The zero value is ready and safe for concurrent use.
type InFlight struct {
	mu    sync.Mutex
	held  map[storage.ID]bool      // true if a poll has skipped the row
	left  map[storage.ID]departure // recently removed ids
	order []departure              // the same, oldest first
	polls map[*Poll]struct{}
	clock uint64 // counts departures
}

type departure struct {
	id  storage.ID
	at  uint64 // by clock
	due bool   // the row will be due again
}

// Poll is one read of due rows, from before the query until its rows are taken.
type Poll struct {
	inFlight *InFlight
	start    uint64
	missed   bool
}

// Begin opens a poll. It must be called before the rows are read, and End when
// they have been taken.
func (h *InFlight) Begin() *Poll {
	h.mu.Lock()
	defer h.mu.Unlock()
	l := &Poll{inFlight: h, start: h.clock}
	if h.polls == nil {
		h.polls = map[*Poll]struct{}{}
	}
	h.polls[l] = struct{}{}
	return l
}

// Take adds a polled row to the set. It reports false if the row is in flight, or was
// at any time since the poll began.
func (l *Poll) Take(id storage.ID) bool {
	h := l.inFlight
	h.mu.Lock()
	defer h.mu.Unlock()
	if _, held := h.held[id]; held {
		h.held[id] = true
		return false
	}
	if d, ok := h.left[id]; ok && d.at > l.start {
		l.missed = l.missed || d.due
		return false
	}
	h.hold(id)
	return true
}

// Missed reports whether the poll skipped a row that is due again, which a scan that
// continues from its cursor may not find.
func (l *Poll) Missed() bool {
	l.inFlight.mu.Lock()
	defer l.inFlight.mu.Unlock()
	return l.missed
}

// End closes the poll.
func (l *Poll) End() {
	h := l.inFlight
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.polls, l)
	oldest := h.clock
	for other := range h.polls {
		oldest = min(oldest, other.start)
	}
	n := 0
	for ; n < len(h.order) && h.order[n].at <= oldest; n++ {
		if d := h.order[n]; h.left[d.id].at == d.at {
			delete(h.left, d.id)
		}
	}
	h.order = h.order[n:]
	if len(h.order) == 0 {
		h.order = nil // gives the array back
	}
}

// Hold adds rows that are about to be inserted.
func (h *InFlight) Hold(ids ...storage.ID) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, id := range ids {
		h.hold(id)
	}
}

func (h *InFlight) hold(id storage.ID) {
	if h.held == nil {
		h.held = map[storage.ID]bool{}
	}
	h.held[id] = false
}

// Leave removes rows.
func (h *InFlight) Leave(ids ...storage.ID) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, id := range ids {
		h.leave(id, false)
	}
}

// LeaveDue removes a row that will be due again, and reports whether a poll skipped
// it.
func (h *InFlight) LeaveDue(id storage.ID) (passed bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.leave(id, true)
}

func (h *InFlight) leave(id storage.ID, due bool) (passed bool) {
	passed, held := h.held[id]
	if !held {
		return false
	}
	delete(h.held, id)
	if len(h.polls) > 0 {
		if h.left == nil {
			h.left = map[storage.ID]departure{}
		}
		h.clock++
		d := departure{id: id, at: h.clock, due: due}
		h.left[id] = d
		h.order = append(h.order, d)
	}
	return passed
}

func (h *InFlight) ids() []storage.ID {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Collect(maps.Keys(h.held))
}

// Len returns how many rows are in flight.
func (h *InFlight) Len() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.held)
}

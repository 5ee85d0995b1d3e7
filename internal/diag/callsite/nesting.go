package callsite

import "sync"

// Nesting knows which goroutines are inside some kind of call. The zero value is ready, and safe for concurrent use.
type Nesting struct{ inside sync.Map }

// Enter records that a goroutine is inside, and reports whether it was already. An id of 0 is unknown, and
// never nested. leave may be called repeatedly.
func (n *Nesting) Enter(goroutine uint64) (nested bool, leave func()) {
	if _, nested = n.inside.LoadOrStore(goroutine, nil); nested {
		return goroutine != 0, func() {}
	}
	return false, func() { n.inside.Delete(goroutine) }
}

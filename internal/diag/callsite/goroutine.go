package callsite

import (
	"bytes"
	"iter"
	"runtime"
	"sync"
)

// Goroutine identifies a goroutine and the one that has started it.
type Goroutine struct{ ID, Parent uint64 }

// stackBuffer is large enough for the 100 frames that runtime.Stack prints at most.
type stackBuffer [64 << 10]byte

var stackBuffers = sync.Pool{New: func() any { return new(stackBuffer) }} //nolint:gochecknoglobals // it only saves allocations

// CurrentGoroutine reads the lines "goroutine 7 [running]:" and "created by f in goroutine 1" of the
// caller's stack trace. Its time grows with the depth of the stack, so call it only when needed.
func CurrentGoroutine() Goroutine {
	buffer := stackBuffers.Get().(*stackBuffer)
	defer stackBuffers.Put(buffer)
	trace := buffer[:runtime.Stack(buffer[:], false)]
	return Goroutine{ID: numberAfter(trace, "goroutine "), Parent: numberAfter(trace, " in goroutine ")}
}

// GoroutineID returns the caller's id, or 0, in a time that does not grow with the stack. It asks a new
// goroutine for its parent, and iter.Pull switches to one without the scheduler.
func GoroutineID() uint64 {
	next, stop := iter.Pull(func(yield func(uint64) bool) { yield(CurrentGoroutine().Parent) })
	defer stop()
	id, _ := next()
	return id
}

// numberAfter returns the number that follows the first occurrence of words, or 0.
func numberAfter(trace []byte, words string) (n uint64) {
	_, rest, _ := bytes.Cut(trace, []byte(words))
	for _, c := range rest {
		if c < '0' || c > '9' {
			break
		}
		n = 10*n + uint64(c-'0')
	}
	return n
}

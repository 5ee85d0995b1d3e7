package attempt

import (
	"sync"

	"github.com/capbus/gocap/internal/handlercall"
)

// bufferSlot holds an attempt's handlercall.Buffer. Middleware that uses the transaction must never
// meet one: it would not see the buffered writes, and its savepoints would not undo them.
type bufferSlot struct {
	mu     sync.Mutex
	buffer handlercall.Buffer
	closed bool
}

// close prevents a new buffer, and returns the existing one or nil.
func (b *bufferSlot) close() handlercall.Buffer {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.closed = true
	return b.buffer
}

func (s *scope) Buffer(create func(bodies [][]byte) handlercall.Buffer) handlercall.Buffer {
	a := s.member.attempt
	b := &a.buffer
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.buffer == nil && !b.closed && a.shared() && !a.rt.unbuffered.Load() {
		var bodies [][]byte
		for _, t := range a.tasks[a.started.Load()-1:] {
			bodies = append(bodies, t.Body)
		}
		b.buffer = create(bodies)
	}
	return b.buffer
}

// protectBuffer prevents a buffer once middleware takes the transaction. If the attempt has one
// already, the message runs again alone, and the subscription stops buffering.
func (s *scope) protectBuffer() error {
	a := s.member.attempt
	if s.handler {
		return nil
	}
	if a.buffer.close() != nil {
		a.rt.unbuffered.Store(true)
		return s.member.isolate()
	}
	return nil
}

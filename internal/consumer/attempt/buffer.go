package attempt

import (
	"sync"

	"github.com/capbus/gocap/internal/handlercall"
)

// bufferSlot holds an attempt's handlercall.Buffer. Buffering ends once middleware uses the
// transaction, because its savepoints would not undo buffered writes.
type bufferSlot struct {
	mu     sync.Mutex
	buffer handlercall.Buffer
	closed bool
}

// close ends buffering, and returns the buffer or nil.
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
	if b.closed {
		return nil
	}
	if b.buffer == nil && a.shared() {
		var bodies [][]byte
		for _, t := range a.tasks[a.started.Load()-1:] {
			bodies = append(bodies, t.Body)
		}
		b.buffer = create(bodies)
	}
	return b.buffer
}

// endBuffering is called before the layer uses the transaction.
func (s *scope) endBuffering() error {
	if s.handler {
		return nil
	}
	a := s.member.attempt
	if buffer := a.buffer.close(); buffer != nil {
		return buffer.Seal(a.ctx)
	}
	return nil
}

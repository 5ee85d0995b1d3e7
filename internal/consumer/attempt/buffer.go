package attempt

import (
	"iter"
	"sync"

	"github.com/capbus/gocap/internal/bridge/handlercall"
	"github.com/capbus/gocap/internal/consumer/identity"
	"github.com/capbus/gocap/internal/message/envelope"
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

func (s *scope) Buffer(create func(handlercall.Sharing) handlercall.Buffer) handlercall.Buffer {
	a := s.message.attempt
	b := &a.buffer
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closed {
		return nil
	}
	if b.buffer == nil && a.shared() {
		b.buffer = create(handlercall.Sharing{Bodies: a.bodies(a.tasks[a.started.Load()-1:]), Speculative: a.speculative()})
	}
	return b.buffer
}

// bodies implements handlercall.Sharing.Bodies.
func (a *attempt) bodies(tasks []*task) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		for _, t := range tasks {
			body := t.Body
			if envelope.Is(body) {
				m := identity.Message(t.Record)
				if a.rt.decrypt(a.ctx, a.inbox.clock, m) != nil { // each of the others might wait for the key too
					return
				}
				body = m.Body
			}
			if !yield(body) {
				return
			}
		}
	}
}

// endBuffering is called before the layer uses the transaction.
func (s *scope) endBuffering() error {
	if s.handler {
		return nil
	}
	a := s.message.attempt
	if buffer := a.buffer.close(); buffer != nil {
		return buffer.Seal(a.ctx)
	}
	return nil
}

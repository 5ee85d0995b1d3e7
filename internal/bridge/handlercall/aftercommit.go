package handlercall

import (
	"sync"
	"sync/atomic"
)

// AfterCommit collects the functions of cap.AfterCommit for one transaction or message. It is safe for
// concurrent use.
type AfterCommit struct {
	mu        sync.Mutex
	funcs     []func()
	committed bool
}

// Add keeps f for Run, or calls it if Run has been called.
func (c *AfterCommit) Add(f func()) {
	c.mu.Lock()
	committed := c.committed
	if !committed {
		c.funcs = append(c.funcs, f)
	}
	c.mu.Unlock()
	if committed {
		f()
	}
}

// Run calls each function once, in the order of Add. c may be nil.
func (c *AfterCommit) Run() {
	if c == nil {
		return
	}
	c.mu.Lock()
	funcs := c.funcs
	c.funcs = nil
	c.committed = true
	c.mu.Unlock()
	for _, f := range funcs {
		f()
	}
}

// Awaiting is embedded by a bus, to count the functions of cap.AfterCommit whose attempts have not ended.
// captest.Drain waits for them, because their messages have already succeeded in the storage.
type Awaiting struct{ functions atomic.Int64 }

func (w *Awaiting) counter() *atomic.Int64 { return &w.functions }

// Awaited returns the count of a bus.
func Awaited(bus interface{ counter() *atomic.Int64 }) *atomic.Int64 { return bus.counter() }

package format10

import (
	"context"
	"sync"
)

// gate holds the calls of a handler, and counts how many run at once. The zero value is open.
type gate struct {
	mu       sync.Mutex
	released chan struct{} // nil before the first hold
	running  int
	peak     int
}

// hold makes further calls wait for release, and starts a new count.
func (g *gate) hold() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.released = make(chan struct{})
	g.peak = g.running
}

func (g *gate) release() {
	g.mu.Lock()
	defer g.mu.Unlock()
	close(g.released)
}

// most returns the highest number of concurrent calls since hold.
func (g *gate) most() int {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.peak
}

// pass makes a call once the gate is open.
func (g *gate) pass(ctx context.Context, call func() error) error {
	released := g.enter()
	defer g.leave()
	if released != nil {
		select {
		case <-released:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return call()
}

func (g *gate) enter() (released <-chan struct{}) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.running++
	g.peak = max(g.peak, g.running)
	return g.released
}

func (g *gate) leave() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.running--
}

package testrig

import (
	"context"
	"maps"
	"sync"
)

// Tally counts how often each thing was handled. Its zero value is ready, and it is safe for concurrent use.
type Tally struct {
	mu   sync.Mutex
	seen map[string]int
}

// Add counts a thing once more.
func (c *Tally) Add(what string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.seen == nil {
		c.seen = map[string]int{}
	}
	c.seen[what]++
}

// Of returns the count of a thing.
func (c *Tally) Of(what string) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.seen[what]
}

// Kinds returns how many different things were counted.
func (c *Tally) Kinds() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.seen)
}

// Seen returns a copy of all counts.
func (c *Tally) Seen() map[string]int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return maps.Clone(c.seen)
}

// Handler returns a handler that counts each payload with the name as its prefix.
func (c *Tally) Handler(name string) func(context.Context, string) error {
	return func(_ context.Context, s string) error {
		c.Add(name + s)
		return nil
	}
}

// Nothing is a handler that succeeds at once.
func Nothing(context.Context, string) error { return nil }

package ctxpool

import (
	"hash/maphash"
	"sync"
)

// maxChecked bounds the memory for a program that prepares generated texts.
const maxChecked = 10_000

// checkedQueries has the texts that the real driver has prepared without an error. database/sql prepares a
// sql.Stmt again on each new connection, so on each call, and that must not cost a round trip.
type checkedQueries struct {
	seed maphash.Seed

	mu     sync.Mutex
	hashes map[uint64]bool
}

func (c *checkedQueries) has(query string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.hashes[maphash.String(c.seed, query)]
}

func (c *checkedQueries) add(query string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.hashes == nil || len(c.hashes) == maxChecked {
		c.hashes = map[uint64]bool{}
	}
	c.hashes[maphash.String(c.seed, query)] = true
}

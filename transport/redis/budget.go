package redis

import (
	"cmp"
	"sync"
	"time"

	"github.com/capbus/gocap/transport/internal/broker"
)

const (
	minReadBytes = 16 << 10
	maxReadBytes = 1 << 20
	// slowRead is the duration above which a read delays the renewals that share its link.
	slowRead = time.Second
)

// readBudget is the size at which a read stops taking entries. All receivers share it, as they
// share the link, and it outlasts a Receive call that ends with a timeout.
type readBudget struct {
	mu      sync.Mutex
	limit   int // zero means maxReadBytes
	failure time.Time
}

func (b *readBudget) bytes() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return cmp.Or(b.limit, maxReadBytes)
}

func (b *readBudget) failed() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.limit = max(minReadBytes, cmp.Or(b.limit, maxReadBytes)/4)
	b.failure = time.Now()
}

func (b *readBudget) succeeded(size int, took time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch limit := cmp.Or(b.limit, maxReadBytes); {
	case size < limit/2: // it says little about the link
	case took > slowRead:
		b.limit = max(minReadBytes, limit/2)
	case took < slowRead/2 && time.Since(b.failure) > broker.Timeout:
		b.limit = min(maxReadBytes, 2*limit)
	}
}

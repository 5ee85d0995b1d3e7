package gormstore

import (
	"database/sql"
	"sync"
	"time"

	"github.com/capbus/gocap/internal/sqltx/pool/keptconn"
)

const (
	// A store is troubled while maxBlocked of its uses have lasted blockedAfter.
	maxBlocked   = 2
	blockedAfter = 500 * time.Millisecond
	// It is also troubled for troubledFor, once it has lost two connections within that time.
	troubledFor = 30 * time.Second
	// Losses within oneLoss count as one, because a failover says nothing about a store.
	oneLoss = time.Second
)

// trouble tells whether a store would use up the connections that are kept for all engines on its pool. It is safe
// for concurrent use.
type trouble struct {
	mu      sync.Mutex
	blocked int
	lost    time.Time
	until   time.Time
}

func (t *trouble) exists() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.blocked >= maxBlocked || time.Now().Before(t.until)
}

// lose records that a use has cost its keeper the connection.
func (t *trouble) lose() {
	t.mu.Lock()
	defer t.mu.Unlock()
	since := time.Since(t.lost)
	if since < oneLoss {
		return
	}
	t.lost = time.Now()
	if since < troubledFor {
		t.until = t.lost.Add(troubledFor)
	}
}

func (t *trouble) addBlocked(n int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.blocked += n
}

// watch counts the use of c against its store instead of its keeper, from blockedAfter until unwatch is called.
func (t *trouble) watch(c *keptconn.Conn[*sql.Conn]) (unwatch func()) {
	setAside := make(chan func(), 1)
	timer := time.AfterFunc(blockedAfter, func() {
		t.addBlocked(1)
		setAside <- c.SetAside()
	})
	return func() {
		if !timer.Stop() {
			resume := <-setAside
			resume()
			t.addBlocked(-1)
		}
	}
}

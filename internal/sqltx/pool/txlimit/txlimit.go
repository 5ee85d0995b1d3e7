// Package txlimit gives all buses on one connection pool the same budget of transactions. With a limit
// each, they could fill the pool with transactions that wait for one more connection.
package txlimit

import (
	"database/sql"
	"reflect"
	"runtime"
	"sync"
	"weak"

	"github.com/capbus/gocap/storage"
)

// Pool is embedded by a storage to describe its pool, which other storages may use too.
type Pool struct {
	identity any
	usage    func() Usage
	direct   func() bool // see OnServer; nil if the database may run in this process
	hidden   Hidden      // see WithHidden
}

// NewPool takes a pointer that identifies the pool, and a function that describes it.
func NewPool(identity any, usage func() Usage) Pool { return Pool{identity: identity, usage: usage} }

// SQLPool returns the Pool that reads its usage from a pool of database/sql.
func SQLPool(db *sql.DB) Pool {
	return NewPool(db, func() Usage {
		stats := db.Stats()
		return Usage{Limit: stats.MaxOpenConnections, InUse: stats.InUse, Waited: stats.WaitDuration}
	})
}

// OnServer marks the database of p as a server. direct reports that no pooler is in between; nil means that this is unknown.
func OnServer(p Pool, direct func() bool) Pool {
	p.direct = func() bool { return direct != nil && direct() }
	return p
}

// WithHidden marks p as a pool that may have a limit which it does not report.
func WithHidden(p Pool, hidden Hidden) Pool {
	p.hidden = hidden
	return p
}

// IsRemote reports whether the database is known to be a server.
func (p Pool) IsRemote() bool { return p.direct != nil }

// MayHavePooler reports whether transactions may wait for connections that other processes use too.
func (p Pool) MayHavePooler() bool { return p.IsRemote() && !p.direct() }

func (p Pool) connectionPool() Pool { return p }

// PoolOf returns a storage's Pool, or the zero value.
func PoolOf(store storage.Storage) Pool {
	if p, ok := storage.As[interface{ connectionPool() Pool }](store); ok {
		return p.connectionPool()
	}
	return Pool{}
}

// SamePool reports whether two storages are known to use one pool.
func SamePool(a, b storage.Storage) bool {
	return PoolOf(a).identity != nil && PoolOf(a).identity == PoolOf(b).identity
}

// key includes the size, because an application can resize its pool between two starts.
type key struct {
	pool any
	size int
}

var shared = struct { //nolint:gochecknoglobals // buses on one pool know nothing of each other
	mu    sync.Mutex
	slots map[key]weak.Pointer[Slots]
}{slots: map[key]weak.Pointer[Slots]{}}

// Of returns the slots of a storage, whose Size is 0 if it has no limit. A storage without a Pool counts as a
// pool of its own. The slots last only while somebody keeps the pointer.
func Of(store storage.Storage) *Slots {
	limiter, ok := storage.As[storage.TxLimiter](store)
	if !ok || limiter.MaxTx() <= 0 {
		return &Slots{}
	}
	if pool := PoolOf(store); pool.identity != nil {
		return OfPool(pool, limiter.MaxTx())
	}
	if reflect.ValueOf(limiter).Comparable() {
		return OfPool(Pool{identity: limiter}, limiter.MaxTx())
	}
	return &Slots{size: limiter.MaxTx()}
}

// OfPool returns the slots of a pool that allows size transactions.
func OfPool(pool Pool, size int) *Slots {
	k := key{pool.identity, size}
	shared.mu.Lock()
	defer shared.mu.Unlock()
	s := shared.slots[k].Value()
	if s == nil {
		s = &Slots{size: size, usage: pool.usage, learned: Learned{pool: pool.hidden}}
		shared.slots[k] = weak.Make(s)
		runtime.AddCleanup(s, forget, k)
	}
	return s
}

func forget(k key) {
	shared.mu.Lock()
	defer shared.mu.Unlock()
	if shared.slots[k].Value() == nil { // the pool may have new slots already
		delete(shared.slots, k)
	}
}

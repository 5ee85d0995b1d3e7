// Package txlimit gives all buses on one connection pool the same limit of inbox transactions. With a
// limit each, they could fill the pool with transactions whose handlers wait for one more connection.
package txlimit

import (
	"reflect"
	"runtime"
	"sync"
	"weak"

	"github.com/capbus/gocap/storage"
)

// Slots is the semaphore of a pool. Its users must keep the pointer, not only the channel.
type Slots struct {
	// Taken has an element for each slot in use.
	Taken chan struct{}
}

// Pool is embedded by a storage whose pool other storages may use too.
type Pool struct{ identity any }

// NewPool takes a pointer that identifies the pool.
func NewPool(identity any) Pool { return Pool{identity} }

func (p Pool) poolIdentity() any { return p.identity }

// poolOf returns the identity of a storage's Pool, or nil.
func poolOf(store storage.Storage) any {
	if p, ok := storage.As[interface{ poolIdentity() any }](store); ok {
		return p.poolIdentity()
	}
	return nil
}

// SamePool reports whether two storages are known to use one pool.
func SamePool(a, b storage.Storage) bool { return poolOf(a) != nil && poolOf(a) == poolOf(b) }

// key includes the size, because an application can resize its pool between two starts.
type key struct {
	pool any
	size int
}

var shared = struct { //nolint:gochecknoglobals // buses on one pool know nothing of each other
	mu    sync.Mutex
	slots map[key]weak.Pointer[Slots]
}{slots: map[key]weak.Pointer[Slots]{}}

// Of returns the slots of a storage, whose channel is nil if it has no limit. A storage without a Pool
// counts as a pool of its own.
func Of(store storage.Storage) *Slots {
	limiter, ok := storage.As[storage.TxLimiter](store)
	if !ok || limiter.MaxTx() <= 0 {
		return &Slots{}
	}
	if pool := poolOf(store); pool != nil {
		return OfPool(pool, limiter.MaxTx())
	}
	if reflect.ValueOf(limiter).Comparable() {
		return OfPool(limiter, limiter.MaxTx())
	}
	return &Slots{make(chan struct{}, limiter.MaxTx())}
}

// OfPool returns the slots of a pool that allows size transactions.
func OfPool(identity any, size int) *Slots {
	k := key{identity, size}
	shared.mu.Lock()
	defer shared.mu.Unlock()
	s := shared.slots[k].Value()
	if s == nil {
		s = &Slots{make(chan struct{}, size)}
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

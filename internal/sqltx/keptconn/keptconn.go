// Package keptconn lets a bus work on a pool that the application has crowded. A message needs several statements
// in a row, and each would wait behind all requests. So while the pool has waiters, a connection passes from one
// of the bus's statements or transactions to the next, instead of returning to the pool.
package keptconn

import (
	"context"
	"database/sql"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/capbus/gocap/internal/sqltx/txlimit"
)

const (
	// slowAcquire is the wait for a connection from which a pool counts as crowded.
	slowAcquire = 10 * time.Millisecond
	// acquireTimeout bounds that wait, which continues after the call that has begun it.
	acquireTimeout = time.Minute
	// stuckAfter is how long a pool may serve no waiter. It then has none, or all its users wait for a kept connection.
	// The time is longer after a longer acquisition, because slow requests can all end at the same moment.
	stuckAfter, maxStuckAfter = time.Second, 10 * time.Second
	// idleLimit and ageLimit return a connection to the pool, which checks its lifetime.
	idleLimit, ageLimit = 30 * time.Second, time.Minute
	// loadWindow is the time over which the number of busy connections is averaged.
	loadWindow = time.Second
	// headroom is how many connections are kept for each that is busy on average, beside the first.
	headroom = 1.5
	// reviewEvery is how often idle connections are checked.
	reviewEvery = 20 * time.Millisecond
)

// Unhooked is the Closer of a store whose pool prepares no connection for a tenant, so handlers may share them.
type Unhooked struct{ *sql.DB }

// Pool describes a pool with connections of type C.
type Pool[C any] struct {
	// Slots returns the budget of the pool.
	Slots func() *txlimit.Slots
	// Acquire gets a context without values.
	Acquire func(ctx context.Context) (C, error)
	// Reset does what the pool does before it hands out an idle connection, and reports whether that works.
	Reset   func(ctx context.Context, c C) bool
	Release func(c C)
	// ForHandlers means that a connection has a slot while it is in use.
	ForHandlers bool
}

// Conn is a connection from Take.
type Conn[C any] struct {
	Value C

	keeper   *Keeper[C]
	wasIdle  bool // it has not come straight from the pool, so it needs a Reset
	acquired time.Time
	returned time.Time
}

type result[C any] struct {
	conn *Conn[C]
	err  error
}

// Keeper keeps connections of one pool. It is safe for concurrent use, and a nil Keeper keeps none.
type Keeper[C any] struct {
	pool    Pool[C]
	closing context.Context //nolint:containedctx // it ends the acquisitions
	close   context.CancelFunc
	running sync.WaitGroup

	mu        sync.Mutex
	slots     *txlimit.Slots // of the latest Take
	counted   int            // the sum of the calls of its AddKept
	idle      []*Conn[C]
	busy      int
	acquiring int
	waiting   []chan result[C] // oldest first
	review    *time.Timer      // nil unless a review is due

	crowded atomic.Bool   // an acquisition has been slow since the Keeper last had no connection
	slowest time.Duration // the longest of those
	waited  time.Duration // the pool's Usage.Waited
	served  time.Time     // when that last changed
	load    float64       // the average of busy
	loadAt  time.Time
}

// New returns a Keeper, which has no goroutine until its pool is full.
func New[C any](pool Pool[C]) *Keeper[C] {
	k := &Keeper[C]{pool: pool}
	k.closing, k.close = context.WithCancel(context.Background()) //nolint:forbidigo,gosec // Close ends it
	return k
}

// Wanted reports whether Take may return a connection. A crowded pool of pgx is not full while it passes a
// connection to a waiter.
func (k *Keeper[C]) Wanted() bool {
	if k == nil {
		return false
	}
	slots := k.pool.Slots()
	return slots.LimitsRequests() && (k.crowded.Load() || slots.Usage().Full())
}

// Take returns a connection, or nil if the caller should use the pool as usual.
func (k *Keeper[C]) Take(ctx context.Context) (*Conn[C], error) {
	for k.Wanted() && k.closing.Err() == nil {
		got := make(chan result[C], 1)
		k.change(func() { k.waiting = append(k.waiting, got) })
		var r result[C]
		select {
		case r = <-got:
		case <-ctx.Done():
			k.stopWaiting(got)
			return nil, ctx.Err()
		}
		if r.err != nil || !r.conn.wasIdle || k.pool.Reset(ctx, r.conn.Value) {
			return r.conn, r.err
		}
		r.conn.Return(false)
	}
	return nil, nil
}

func (k *Keeper[C]) stopWaiting(got chan result[C]) {
	k.change(func() {
		k.waiting = slices.DeleteFunc(k.waiting, func(other chan result[C]) bool { return other == got })
	})
	select {
	case r := <-got:
		if r.conn != nil {
			r.conn.Return(true)
		}
	default:
	}
}

// Return ends the use of a connection. After any error, sound is false, and the pool gets it back.
func (c *Conn[C]) Return(sound bool) {
	k := c.keeper
	if !sound {
		go k.pool.Release(c.Value) // it waits for a rollback, which a silent server may never answer
	}
	k.change(func() {
		k.busy--
		if sound {
			c.returned = time.Now()
			k.idle = append(k.idle, c)
		}
	})
}

// Close returns the idle connections, and waits for the acquisitions to end.
func (k *Keeper[C]) Close() {
	if k != nil {
		k.change(k.close)
		k.running.Wait()
	}
}

// change calls f under the lock, and then returns, hands out and acquires connections as needed.
func (k *Keeper[C]) change(f func()) {
	k.mu.Lock()
	now := time.Now()
	k.load += (float64(k.busy) - k.load) * (1 - math.Exp(-now.Sub(k.loadAt).Seconds()/loadWindow.Seconds()))
	k.loadAt = now
	if k.counted == 0 { // the pool may have been resized
		k.slots = k.pool.Slots()
	}
	f()
	unwanted := k.removeUnwanted(now)
	for len(k.waiting) > 0 && len(k.idle) > 0 {
		last := len(k.idle) - 1
		k.idle[last].wasIdle = true
		k.serve(result[C]{conn: k.idle[last]})
		k.idle = k.idle[:last]
	}
	k.acquireForWaiters()
	k.count()
	if len(k.idle) > 0 && k.review == nil {
		k.review = time.AfterFunc(reviewEvery, func() { k.change(func() { k.review = nil }) })
	}
	k.mu.Unlock()
	for _, c := range unwanted {
		k.pool.Release(c.Value)
	}
}

// serve answers the oldest waiter.
func (k *Keeper[C]) serve(r result[C]) {
	if r.conn != nil {
		k.busy++
	}
	k.waiting[0] <- r
	k.waiting = k.waiting[1:]
}

// removeUnwanted returns the idle connections that the pool should get back.
func (k *Keeper[C]) removeUnwanted(now time.Time) (unwanted []*Conn[C]) {
	if len(k.idle) == 0 {
		return nil
	}
	allowed := k.allowed(now)
	slices.SortFunc(k.idle, func(a, b *Conn[C]) int { return a.acquired.Compare(b.acquired) })
	k.idle = slices.DeleteFunc(k.idle, func(c *Conn[C]) bool {
		have := k.busy + len(k.idle) - len(unwanted)
		old := now.Sub(c.acquired) >= ageLimit
		if old && k.acquiring == 0 && k.closing.Err() == nil {
			k.acquire() // its replacement
		}
		remove := have > allowed || old && have > 1 || now.Sub(c.returned) >= idleLimit || now.Sub(c.acquired) >= ageLimit+acquireTimeout
		if remove {
			unwanted = append(unwanted, c)
		}
		return remove
	})
	return unwanted
}

// allowed returns how many connections the Keeper may have now.
func (k *Keeper[C]) allowed(now time.Time) int {
	if waited := k.slots.Usage().Waited; waited != k.waited {
		k.waited = waited
		k.served = now
	}
	if !k.crowded.Load() || now.Sub(k.served) >= max(stuckAfter, k.slowest/2) || k.closing.Err() != nil {
		return 0
	}
	n := min(k.most(), 1+int(headroom*k.load))
	for !k.pool.ForHandlers && n > 0 && !k.slots.Fits(n) {
		n--
	}
	return n
}

// most keeps the two Keepers of a store within about half of the pool.
func (k *Keeper[C]) most() int {
	if k.pool.ForHandlers {
		return max(1, k.slots.Size()*3/8)
	}
	return max(1, min(2, k.slots.Size()/4), k.slots.Size()/8)
}

// acquireForWaiters gives each waiter a place in the pool's own queue, so that none waits longer than it would there.
func (k *Keeper[C]) acquireForWaiters() {
	for k.acquiring < len(k.waiting) {
		if err := k.closing.Err(); err != nil {
			k.serve(result[C]{err: err})
		} else {
			k.acquire()
		}
	}
}

func (k *Keeper[C]) acquire() {
	k.acquiring++
	k.running.Go(func() {
		ctx, cancel := context.WithTimeout(k.closing, acquireTimeout)
		defer cancel()
		begun := time.Now()
		value, err := k.pool.Acquire(ctx)
		k.change(func() {
			k.acquiring--
			now := time.Now()
			if took := now.Sub(begun); took >= slowAcquire {
				k.crowded.Store(true)
				k.slowest = max(k.slowest, min(took, maxStuckAfter*2))
			}
			c := &Conn[C]{Value: value, keeper: k, acquired: now, returned: now}
			switch {
			case err == nil && len(k.waiting) > 0:
				k.serve(result[C]{conn: c})
			case err == nil:
				k.idle = append(k.idle, c)
			case len(k.waiting) > 0 && ctx.Err() == nil:
				k.serve(result[C]{err: err})
			}
		})
	})
}

// count tells the budget of the connections that have no slot.
func (k *Keeper[C]) count() {
	n := len(k.idle)
	all := n + k.busy + k.acquiring
	if !k.pool.ForHandlers {
		n = min(all, k.most())
	}
	if n != k.counted {
		k.slots.AddKept(n-k.counted, k.pool.ForHandlers)
		k.counted = n
	}
	if all == 0 {
		k.crowded.Store(false)
		k.slowest = 0
	}
}

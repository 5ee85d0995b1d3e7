package consumer

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/capbus/gocap/storage"
)

const (
	// horizon is how much work an instance keeps waiting for a subscription's workers.
	horizon = 500 * time.Millisecond
	// orderedHorizon is shorter, because a waiting row keeps its whole key from the other
	// instances.
	orderedHorizon = 75 * time.Millisecond
	// stallAfter is how long a subscription must complete nothing before that time counts
	// as the duration of its handler. A shorter gap may be a scheduling delay.
	stallAfter = 100 * time.Millisecond
	// meanOf is the number of recent attempts that dominate the mean duration.
	meanOf = 32
)

// meanDuration is a moving average. It is safe for concurrent use.
type meanDuration struct {
	mu      sync.Mutex
	mean    time.Duration
	samples int
}

func (m *meanDuration) add(d time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.samples > 0 && d < stallAfter { // a scheduling delay must not make a fast handler look slow
		d = min(d, max(meanOf*m.mean, time.Millisecond))
	}
	m.samples = min(m.samples+1, meanOf)
	m.mean += (d - m.mean) / time.Duration(m.samples)
}

func (m *meanDuration) get() (mean time.Duration, known bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.mean, m.samples > 0
}

// capacity is a snapshot of what a subscription holds, and should hold, in this
// instance.
type capacity struct {
	load     int  // rows that run or wait for a worker
	workers  int  // the most rows that can run
	ahead    int  // how many more are expected to start within the horizon
	measured bool // ahead comes from observed attempts
	slow     bool // the workers need longer than the horizon for the group's window
}

func (c capacity) window() int { return c.workers + c.ahead }

func (c capacity) free() int { return max(0, c.window()-c.load) }

func (rt *route) workers() int {
	if rt.Concurrency > 0 {
		return rt.Concurrency
	}
	return rt.group.workers
}

// batchSize is the most rows that one worker takes.
func (rt *route) batchSize() int { return max(1, rt.Batching.Size) }

func (rt *route) capacity() capacity {
	g := rt.group
	load := rt.queue.Load(rt)
	cost, measured := rt.duration.get()
	if load.Stalled >= stallAfter {
		cost, measured = max(cost, load.Stalled), true
	}
	span := horizon
	if rt.Ordered {
		span = orderedHorizon
	}
	c := capacity{load: max(0, load.Rows-int(rt.otherVersions.Load())), workers: rt.workers() * rt.batchSize(), measured: measured}
	// Busy subscriptions divide the group's workers among themselves.
	workerTime := min(span*time.Duration(rt.workers()), span*time.Duration(rt.poolSize())/time.Duration(load.Others+1))
	c.ahead = int(min(workerTime/max(cost/time.Duration(rt.batchSize()), 1), time.Duration(g.window)))
	if c.slow = c.window() < g.window; rt.limited() { // it must never keep the receiver waiting
		c.slow, c.ahead = true, min(c.ahead, g.window/2)
	}
	if size := rt.batchSize(); c.slow && rt.Joins { // a free worker takes what waits, however little
		c.ahead = (c.ahead + size - 1) / size * size
	}
	return c
}

// lowOnBytes reports that slow subscriptions must leave the rest of the group's memory
// to the others.
func (g *group) lowOnBytes() bool { return g.bytes.Load() > g.c.maxBytes/2 }

func (g *group) outOfBytes() bool { return g.bytes.Load() > g.c.maxBytes }

// pollLimit returns how many rows a poll may add to those that inFlight counts.
type pollLimit func(rt *route, inFlight *atomic.Int64) int

// windowLimit is the pollLimit where rows are not shared.
func (rt *route) windowLimit(inFlight *atomic.Int64) int {
	return max(0, rt.group.window-int(inFlight.Load()))
}

// sharedLimit is the pollLimit that leaves to other instances what cannot start soon.
func (rt *route) sharedLimit(inFlight *atomic.Int64) int {
	c := rt.capacity()
	switch {
	case !c.measured:
		c.ahead = c.workers
	case !c.slow:
		return rt.windowLimit(inFlight)
	case rt.group.lowOnBytes():
		c.ahead = 0
	}
	partial := rt.Joins && c.ahead-c.free() < rt.batchSize() // the next batch is not full
	if c.free() < c.ahead/2 && inFlight.Load() > 0 && !partial {
		return 0 // wait until a poll is worth its statements
	}
	return min(c.free(), rt.windowLimit(inFlight))
}

// otherVersionLimit is the pollLimit for additional versions. Their pollers are not
// woken by free capacity, so they have their own, for several horizons.
func (rt *route) otherVersionLimit(inFlight *atomic.Int64) int {
	return min(max(0, 4*rt.capacity().window()-int(rt.otherVersions.Load())), rt.windowLimit(inFlight))
}

// ifSharing returns limit, or windowLimit where rows are not shared.
func (c *Consumer) ifSharing(limit pollLimit) pollLimit {
	if c.shares(c.cfg.Renewer.Current()) {
		return limit
	}
	return (*route).windowLimit
}

// Room returns the subscriptions with capacity for polled rows without a key.
func (c *Consumer) Room() []storage.Lane {
	c.pollerWaits.Store(true) // first, so that capacity freed meanwhile is signalled
	queues := c.capacity(c.ifSharing((*route).sharedLimit))
	c.pollerWaits.Store(len(queues) < len(c.queues))
	return queues
}

// KeyRoom returns each active subscription's capacity for rows with a key.
func (c *Consumer) KeyRoom() []KeyRoom {
	c.keyPollerWaits.Store(true)
	queues := c.keyCapacity(c.ifSharing((*route).sharedLimit))
	c.keyPollerWaits.Store(slices.ContainsFunc(queues, func(q KeyRoom) bool { return q.Limit == 0 }))
	return queues
}

// OtherVersions is a Consumer as the pollers of additional versions see it.
type OtherVersions struct{ *Consumer }

// Room is Consumer.Room for additional versions.
func (o OtherVersions) Room() []storage.Lane {
	return o.capacity(o.ifSharing((*route).otherVersionLimit))
}

// KeyRoom is Consumer.KeyRoom for additional versions.
func (o OtherVersions) KeyRoom() []KeyRoom {
	return o.keyCapacity(o.ifSharing((*route).otherVersionLimit))
}

func (c *Consumer) capacity(limit pollLimit) []storage.Lane {
	if c.executor.Draining() {
		return nil
	}
	queues := make([]storage.Lane, 0, len(c.queues))
	for _, g := range c.groups {
		if g.outOfBytes() || g.isPaused() {
			continue
		}
		for _, rt := range g.routes {
			if free := limit(rt, &rt.polled); free > 0 && rt.windowLimit(&rt.polled) >= g.window/4 {
				queues = append(queues, storage.Lane{Group: g.name, Subscriber: rt.Name, Limit: free})
			}
		}
	}
	return queues
}

func (c *Consumer) keyCapacity(limit pollLimit) []KeyRoom {
	if c.executor.Draining() {
		return nil
	}
	queues := make([]KeyRoom, 0, len(c.queues))
	for _, g := range c.groups {
		if g.isPaused() {
			continue
		}
		for _, rt := range g.routes {
			r := KeyRoom{Group: g.name, Subscriber: rt.Name, Ordered: rt.Ordered, Run: rt.Batching.Size}
			if !g.outOfBytes() {
				r.Limit = limit(rt, &rt.keyed)
			}
			queues = append(queues, r)
		}
	}
	return queues
}

// capacityFreed wakes the pollers that lacked capacity. Waking them for every message
// would cost a pass over all subscriptions each time.
func (c *Consumer) capacityFreed() {
	if c.pollerWaits.Load() {
		signal(c.freed)
	}
	if c.keyPollerWaits.Load() {
		signal(c.keyFree)
	}
}

package consumer

import (
	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/storage"
)

// Keys polls for rows with a key and tracks those in flight.
type Keys interface {
	engine.Keyed
	// Ask requests a poll of keys of a subscription. It does not block.
	Ask(group, subscriber string, keys ...string)
}

// KeyRoom is how many rows with a key a subscription can take now.
type KeyRoom struct {
	Group, Subscriber string
	Limit             int
	Run               int  // the most rows of a key that run together
	Ordered           bool // if not, only an earlier deployment can have left such rows
	Batching          engine.Batching
}

// OnKeys sets the poller for rows with a key. It is called before Run.
func (c *Consumer) OnKeys(k Keys) {
	c.keys = k
	c.executor.AddKeyListener(k)
}

// OnAlsoKeys adds a listener for rows with a key. It is called before Run.
func (c *Consumer) OnAlsoKeys(k engine.Keyed) { c.executor.AddKeyListener(k) }

// KeysFreed is signalled when capacity for rows with a key has appeared.
func (c *Consumer) KeysFreed() <-chan struct{} { return c.keyFree }

// pollKeys requests a poll of the keys of newly stored rows.
func (c *Consumer) pollKeys(recs []*storage.Record) {
	if c.keys == nil {
		return
	}
	keys := map[queueKey][]string{}
	for _, rec := range recs {
		if queue := (queueKey{rec.Group, rec.Subscriber}); inOrder(rec) && c.queues[queue] != nil && !c.queues[queue].excludes(rec) {
			keys[queue] = append(keys[queue], rec.Key)
		}
	}
	for queue, list := range keys {
		if !c.queues[queue].paused.Load() { // the end of the pause polls all keys
			c.keys.Ask(queue.group, queue.subscriber, list...)
		}
	}
}

// inOrder reports whether a record waits for its turn among those with its key.
func inOrder(rec *storage.Record) bool {
	return rec.Key != "" && (rec.Fault == "" || rec.FaultHold) && !rec.Final
}

// holds reports whether a row holds its key if it fails permanently.
func (c *Consumer) holds(rec *storage.Record) bool {
	rt := c.routeOf(rec)
	return rec.Key != "" && rt != nil && rt.Holds && (rt.SharesOrder() || !rt.excludes(rec))
}

// receiverCount is one where the order of deliveries counts.
func (g *group) receiverCount() int {
	if g.source.Ordered {
		return 1
	}
	return g.c.cfg.Receivers
}

package engine

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"

	"github.com/capbus/gocap/internal/util/notify"
	"github.com/capbus/gocap/storage"
)

// callbacks runs failure callbacks one at a time, on their own goroutine. A row stays
// due until its callback returns, so another instance repeats it after a crash.
type callbacks struct {
	executor *Executor
	wake     chan struct{}

	mu    sync.Mutex
	queue []*Row
	bytes int64 // of headers and bodies in the queue
}

// add is called while the executor cannot begin to drain.
func (c *callbacks) add(r *Row) {
	c.mu.Lock()
	full := c.capacity() <= 0
	if !full {
		c.queue = append(c.queue, r)
		c.bytes += Size(r.Record)
	}
	c.mu.Unlock()
	if full {
		c.executor.Release(r) // still due: a later poll finds it
		return
	}
	notify.Signal(c.wake)
}

// capacity returns how many more rows may wait. c.mu must be held.
func (c *callbacks) capacity() int {
	if c.bytes > MaxInFlightBytes {
		return 0
	}
	return c.executor.cfg.Waiting - len(c.queue)
}

func (c *callbacks) next() *Row {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.queue) == 0 {
		return nil
	}
	r := c.queue[0]
	if c.queue = c.queue[1:]; len(c.queue) == 0 {
		c.queue = nil // gives the array back, and what it holds
	}
	c.bytes -= Size(r.Record)
	return r
}

// drop empties the queue. The callbacks stay pending in the table.
func (c *callbacks) drop() {
	for r := c.next(); r != nil; r = c.next() {
		c.executor.Release(r)
	}
}

// run calls the callbacks. If one calls runtime.Goexit, again starts a replacement
// goroutine.
func (c *callbacks) run(ctx context.Context, again func()) {
	whole := false
	defer func() {
		if !whole {
			again()
		}
	}()
	for {
		if r := c.next(); r != nil {
			c.make(ctx, r)
			continue
		}
		select {
		case <-c.wake:
			continue
		case <-c.executor.closing:
		case <-ctx.Done():
		}
		c.drop()
		whole = true
		return
	}
}

func (c *callbacks) make(ctx context.Context, r *Row) {
	if len(c.executor.Begin(ctx, r)) > 0 {
		c.executor.Release(r) // a poll finds it again
		return
	}
	began(r)
	renewer := r.Lease.renewer
	stage := renewer.progress.ApplicationStage("calling FailedThresholdCallback for "+TableName(renewer.inst.Box), 0)
	stage.Begin()
	var postponed atomic.Bool
	defer func() { // a callback that panics or exits counts as called
		if postponed.Load() {
			stage.End(errPostponed, renewer.progress.lease)
		} else {
			stage.Advance()
		}
		if postponed.Load() || ctx.Err() != nil { // one that Stop has interrupted must be repeated too
			c.executor.Release(r)
			return
		}
		c.executor.Record(r, storage.Outcome{ID: r.ID, Kind: storage.CallbackDone})
	}()
	c.executor.cfg.Callback(context.WithValue(ctx, postponedKey{}, &postponed), r)
}

var errPostponed = errors.New("the callback keeps being postponed")

type postponedKey struct{}

// PostponeCallback is called by a failure callback, with its context, that cannot do its work yet. A
// later poll repeats it, and other callbacks run meanwhile. It reports false for a message without a
// row, such as one that the broker has parked, whose callback is never repeated.
func PostponeCallback(ctx context.Context) bool {
	postponed, ok := ctx.Value(postponedKey{}).(*atomic.Bool)
	if ok {
		postponed.Store(true)
	}
	return ok
}

// CallbackPostponed reports whether PostponeCallback has been called with the context of this callback.
func CallbackPostponed(ctx context.Context) bool {
	postponed, ok := ctx.Value(postponedKey{}).(*atomic.Bool)
	return ok && postponed.Load()
}

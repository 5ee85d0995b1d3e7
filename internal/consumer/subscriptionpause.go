package consumer

import (
	"time"

	"github.com/capbus/gocap/internal/engine"
)

// SetSubscriptionPause sets or ends the pause that an operator has stored for one of Routes, and reports whether
// that is a change. It is called every few seconds. After the end of a pause, the caller should trigger a poll.
func SetSubscriptionPause(c *Consumer, group, subscriber string, paused bool) (changed bool) {
	rt := c.queues[queueKey{group, subscriber}]
	changed = rt.paused.Swap(paused) != paused
	if paused { // also without a change, because a poll or an attempt may have been under way
		rt.releasePaused()
	} else if changed {
		rt.resume()
	}
	return changed
}

// releasePaused returns the waiting rows to the table. Failed rows no longer wait for a retry here, so they are no stall.
func (rt *route) releasePaused() {
	for _, r := range rt.pool.queue.EmptyLine(rt) {
		rt.group.release(r)
	}
	rt.running.Release()
	rt.committing.Release()
	rt.group.wakeReceivers()
}

func (rt *route) resume() {
	signal(rt.turns.wake)
	rt.group.mu.Lock()
	defer rt.group.mu.Unlock()
	rt.group.active = time.Now() // the time of the pause is no stall
}

// Paused implements attempt.Subscription.
func (rt *route) Paused() bool { return rt.paused.Load() || rt.group.isPaused() }

// BeginRun implements attempt.Subscription.
func (rt *route) BeginRun(r *engine.Row) *Run {
	if rt.paused.Load() {
		return nil
	}
	return rt.group.beginRun(r)
}

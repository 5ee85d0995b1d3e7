package consumer

import (
	"context"
	"slices"
	"time"

	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/storage"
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

// releasePaused returns the waiting rows to the table.
func (rt *route) releasePaused() {
	for _, r := range rt.pool.queue.EmptyLine(rt) {
		rt.group.release(r)
	}
	rt.releaseRetries()
	rt.group.wakeReceivers()
}

// releaseRetries is called during a pause. Failed rows then no longer wait for a retry here, so they are no stall.
func (rt *route) releaseRetries() {
	rt.running.Release()
	rt.committing.Release()
}

func (rt *route) resume() {
	signal(rt.turns.wake)
	rt.group.mu.Lock()
	defer rt.group.mu.Unlock()
	rt.group.active = time.Now() // the time of the pause is no stall
}

// onlyPausedRowsAreStale reports whether the group has a paused subscription, and no rows of others have been due for
// UnhandledAfter. A poll for stale rows would then only move the paused backlog to this instance, which would have to
// handle it alone after the pause. It reports false if the backlog cannot be read.
func (g *group) onlyPausedRowsAreStale(ctx context.Context, version string) bool {
	isPaused := func(rt *route) bool { return rt != nil && rt.paused.Load() }
	if g.c.store.inspector == nil || !slices.ContainsFunc(g.routes, isPaused) {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, statementTimeout)
	defer cancel()
	waiting, err := g.c.store.inspector.WaitingBySubscription(ctx, version)
	return err == nil && !slices.ContainsFunc(waiting, func(w storage.SubscriptionWaiting) bool {
		return w.Group == g.name && w.Overdue >= g.c.cfg.UnhandledAfter && !isPaused(g.c.queues[queueKey{w.Group, w.Subscriber}])
	})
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

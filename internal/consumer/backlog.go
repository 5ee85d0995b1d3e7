package consumer

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/capbus/gocap/internal/util/backoff"
	"github.com/capbus/gocap/storage"
)

const (
	// backlogRecheck is the longest wait between two counts of a full backlog.
	backlogRecheck = time.Second
	// busyFor is how long workers still count as busy, which bridges the poll between two
	// rows with a key.
	busyFor = time.Second
	// blockedAfter is the number of consecutive attempts that must leave their row waiting
	// before busy workers count as blocked.
	blockedAfter = 32
)

var errBacklogFull = errors.New("the inbox backlog is full")

// backlog enforces one limit on a subscription's waiting rows.
type backlog struct {
	// allowance is how many rows may be added before the next count. It is at most a tenth
	// of the limit, because other instances add rows too.
	allowance atomic.Int64
	// counted is the result of the last count.
	counted atomic.Int64
}

// waitBacklog blocks while the records would add to a full backlog. It reports false
// if ctx ends first.
func (rt *route) waitBacklog(ctx context.Context, recs []*storage.Record) bool {
	var ordered, keyed, unkeyed int64
	for _, rec := range recs {
		if rec.Key != "" {
			ordered++
		}
		if rec.Shared && rec.Key != "" {
			keyed++
		} else if rec.Shared {
			unkeyed++
		}
	}
	defer rt.draining.Release()
	wait := backoff.Backoff{Min: 20 * time.Millisecond, Max: backlogRecheck}
	// New rows may replace finished ones. Otherwise a backlog far above the limit, as after an outage,
	// would stop the group until the excess is handled.
	finished, replaces := rt.finished.Load(), false
	limited := func() bool {
		replaces = replaces || rt.replaceFinished(finished, int64(len(recs)))
		return rt.limitsBacklog() && !replaces
	}
	// Rows with a key may all be behind a blocked one. Unless the workers are reducing the
	// backlog, receiving continues up to the higher limit, so that it gets other keys.
	for unkeyed > 0 && limited() && rt.backlogFull(ctx, &rt.unkeyedBacklog) ||
		keyed > 0 && limited() && rt.busyWithKeys() && rt.backlogFull(ctx, &rt.keyedBacklog) ||
		ordered > 0 && rt.orderedBacklogFull(ctx) {
		if !wait.Sleep(ctx) {
			return false
		}
	}
	rt.orderedBacklog.allowance.Add(-ordered)
	rt.unkeyedBacklog.allowance.Add(-unkeyed)
	rt.keyedBacklog.allowance.Add(-keyed)
	return true
}

// replaceFinished reports whether n rows have finished since route.finished had the given value. It
// uses them up, so that no other receiver replaces them too.
func (rt *route) replaceFinished(since, n int64) bool {
	used := rt.replaced.Load()
	upTo := max(used, since) + n
	return upTo <= rt.finished.Load() && rt.replaced.CompareAndSwap(used, upTo)
}

// limitsBacklog reports whether Sharing.MaxBacklog applies. The backlog behind a pause, a limit or an open breaker
// is intended, and must not stop the other subscriptions. During a bulk retry, only the new rows count.
func (rt *route) limitsBacklog() bool {
	return !rt.paused.Load() && !rt.hasOwnPool() && !rt.breaker.IsOpen() && (!rt.arrivals.repairing() || rt.arrivals.count() >= rt.group.c.maxArrivals()-maxRows)
}

// backlogFull enforces Sharing.MaxBacklog. It shows as a stall if no row is finished meanwhile.
func (rt *route) backlogFull(ctx context.Context, b *backlog) bool {
	limit := rt.group.c.sharing.MaxBacklog
	err := rt.checkBacklog(ctx, b, limit, limit)
	if errors.Is(err, errBacklogFull) {
		rt.group.warnOfLimit(ctx, fmt.Sprintf("subscription %s has reached MaxInboxBacklog (%d); give it subscribe.OwnWorkers, or raise the limit", rt.Name, limit))
		rt.draining.Record(fmt.Errorf("%w (MaxInboxBacklog, %d) and no message is finished, so the group receives nothing; "+
			"repair the handler, or raise the limit", err, limit), backlogRecheck+acceptTimeout)
	}
	return err != nil
}

// rowFinished is called when a row has succeeded or failed permanently.
func (rt *route) rowFinished() {
	rt.finished.Add(1)
	rt.deferred.Store(0)
	rt.draining.Record(nil, 0)
}

// AttemptFailed is called with the outcome of an attempt that has not succeeded.
func (rt *route) AttemptFailed(o storage.Outcome) {
	if o.Kind != storage.Postpone {
		rt.work.attemptFailed(o.Kind == storage.Fail)
	}
	if o.Kind == storage.Fail {
		rt.rowFinished()
	} else {
		rt.deferred.Add(1)
	}
}

// busyWithKeys reports whether there is, or just was, a row with a key for every worker. Workers
// that only snooze or fail do not count: their rows may wait for a message yet to be received.
func (rt *route) busyWithKeys() bool {
	if rt.deferred.Load() >= blockedAfter {
		return false
	}
	last := rt.lastBusy.Load()
	return int(rt.load.keyed.Load()) >= rt.workers()*rt.batchSize() || last != nil && time.Since(*last) < busyFor
}

// keyedRowLeaves is called before a row with a key stops counting as in flight.
func (rt *route) keyedRowLeaves() {
	if int(rt.load.keyed.Load()) >= rt.workers()*rt.batchSize() {
		rt.lastBusy.Store(new(time.Now()))
	}
}

// orderedBacklogFull enforces Sharing.MaxOrderedBacklog. One blocked key then stops the whole
// group, which shows as a stall. A backlog that some instance is reducing, as after a pause, does not.
func (rt *route) orderedBacklogFull(ctx context.Context) bool {
	g, limit := rt.group, rt.group.c.sharing.MaxOrderedBacklog
	if limit < 0 || rt.paused.Load() || rt.orderedBacklog.allowance.Load() > 0 {
		return false
	}
	stage := g.c.cfg.Renewer.Progress().Stage("receiving for subscription " + rt.Name + " of group " + g.name)
	begun := time.Now()
	before := rt.orderedBacklog.counted.Load()
	countUpTo := max(limit, 2*int(before)) // a count that stops at the limit cannot show progress above it
	err := rt.checkBacklog(ctx, &rt.orderedBacklog, limit, countUpTo)
	switch {
	case err == nil:
		stage.Record(nil, 0)
	case errors.Is(err, errBacklogFull):
		rest := 9 * time.Since(begun) // counting uses at most a tenth of the time
		if rt.orderedBacklog.counted.Load() != before {
			stage.Record(nil, 0)
		} else {
			stage.Record(fmt.Errorf("%w (MaxOrderedBacklog, %d); repair the messages that block their keys, or raise the limit", err, limit), rest+backlogRecheck)
		}
		g.warnOfLimit(ctx, fmt.Sprintf("subscription %s has reached MaxOrderedBacklog (%d); it continues when the backlog is below that limit", rt.Name, limit))
		g.c.cfg.Log.Warn(ctx, "MaxOrderedBacklog reached; receiving paused", g.name, slog.String("group", g.name), slog.String("subscriber", rt.Name))
		backoff.Sleep(ctx, rest)
	}
	return err != nil
}

// checkBacklog counts a backlog if its allowance is used up. It returns nil if rows may be added.
func (rt *route) checkBacklog(ctx context.Context, b *backlog, limit, countUpTo int) error {
	if b.allowance.Load() > 0 {
		return nil
	}
	g := rt.group
	lease, err := g.c.cfg.Renewer.Wait(ctx)
	if err != nil {
		return err
	}
	count, cancel := context.WithTimeout(ctx, acceptTimeout)
	defer cancel()
	n, err := lease.Backlog(count, storage.BacklogQuery{Group: g.name, Subscriber: rt.Name, Keyed: b != &rt.unkeyedBacklog, Limit: countUpTo})
	if ctx.Err() != nil {
		return ctx.Err()
	}
	g.c.cfg.Renewer.Stage("counting the backlog of group "+g.name+" in").Record(err, backlogRecheck+acceptTimeout)
	if err != nil {
		g.c.cfg.Log.Warn(ctx, "counting the inbox backlog failed; receiving paused", g.name, slog.String("group", g.name), slog.Any("err", err))
		return err
	}
	b.counted.Store(int64(n))
	if b.allowance.Store(int64(min(limit-n, limit/10))); n >= limit {
		return errBacklogFull
	}
	return nil
}

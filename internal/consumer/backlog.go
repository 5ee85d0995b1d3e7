package consumer

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/capbus/gocap/internal/backoff"
	"github.com/capbus/gocap/storage"
)

const (
	// backlogRecheck is the longest wait between two counts of a full backlog.
	backlogRecheck = time.Second
	// busyFor is how long workers still count as busy, which bridges the poll between two
	// rows with a key.
	busyFor = time.Second
)

// backlog enforces Sharing.MaxBacklog for a subscription's rows with a key, or for
// those without.
type backlog struct {
	// allowance is how many rows may be added before the next count. It is at most a tenth
	// of the limit, because other instances add rows too.
	allowance atomic.Int64
}

// waitBacklog blocks while the records would add to a full backlog. It reports false
// if ctx ends first.
func (rt *route) waitBacklog(ctx context.Context, recs []*storage.Record) bool {
	var keyed, unkeyed int64
	for _, rec := range recs {
		if rec.Shared && rec.Key != "" {
			keyed++
		} else if rec.Shared {
			unkeyed++
		}
	}
	wait := backoff.Backoff{Min: 20 * time.Millisecond, Max: backlogRecheck}
	// Rows with a key may all be behind a blocked one. While a worker is idle, receiving
	// continues so that it gets other keys.
	for unkeyed > 0 && rt.backlogFull(ctx, &rt.unkeyedBacklog) || keyed > 0 && rt.busyWithKeys() && rt.backlogFull(ctx, &rt.keyedBacklog) {
		if !wait.Sleep(ctx) {
			return false
		}
	}
	rt.unkeyedBacklog.allowance.Add(-unkeyed)
	rt.keyedBacklog.allowance.Add(-keyed)
	return true
}

// busyWithKeys reports whether there is, or just was, a row with a key for every worker.
func (rt *route) busyWithKeys() bool {
	last := rt.lastBusy.Load()
	return int(rt.keyed.Load()) >= rt.workers() || last != nil && time.Since(*last) < busyFor
}

// keyedRowLeaves is called before a row with a key stops counting as in flight.
func (rt *route) keyedRowLeaves() {
	if int(rt.keyed.Load()) >= rt.workers() {
		rt.lastBusy.Store(new(time.Now()))
	}
}

// backlogFull counts the backlog if its allowance is used up. One that cannot be
// counted is treated as full.
func (rt *route) backlogFull(ctx context.Context, b *backlog) bool {
	if b.allowance.Load() > 0 {
		return false
	}
	g, limit := rt.group, rt.group.c.sharing.MaxBacklog
	t := g.c.cfg.Renewer.Current()
	if t == nil {
		return true
	}
	count, cancel := context.WithTimeout(ctx, acceptTimeout)
	defer cancel()
	n, err := t.Backlog(count, storage.BacklogQuery{Group: g.name, Subscriber: rt.Name, Keyed: b == &rt.keyedBacklog, Limit: limit})
	if ctx.Err() != nil {
		return true
	}
	g.c.cfg.Renewer.Stage("counting the backlog of group "+g.name+" in").Record(err, backlogRecheck+acceptTimeout)
	if err != nil {
		g.c.cfg.Log.Warn(ctx, "counting the inbox backlog failed; receiving paused", g.name, slog.String("group", g.name), slog.Any("err", err))
		return true
	}
	b.allowance.Store(int64(min(limit-n, limit/10)))
	return n >= limit
}

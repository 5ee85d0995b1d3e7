package consumer

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/internal/limit"
	"github.com/capbus/gocap/storage"
)

// addLimiters gives a subscription with limits across instances a queue of its own. Its workers
// wait for permits, and so must not be those of the group.
func (rt *route) addLimiters(of string) {
	cfg := &rt.group.c.cfg
	for _, l := range rt.Limits {
		activity := "claiming the global concurrency of " + of
		if l.Interval > 0 {
			activity = "claiming the rate limit of " + of
		}
		stage := cfg.Renewer.Progress().Stage(activity)
		rt.queue = engine.NewQueue((*route).workers)
		rt.limiters = append(rt.limiters, limit.New(limit.Config{
			Limit: l, Store: cfg.Storage.(storage.Metadata), Name: rt.logKey(), Lease: cfg.Renewer.Lease(),
			Queued: func() int { return max(0, rt.queue.Load(rt).Rows/rt.batchSize()-rt.workers()) },
			Report: func(ctx context.Context, err error, next time.Duration) {
				if stage.Record(err, next); err != nil {
					cfg.Log.Warn(ctx, "claiming permits of a limit failed", rt.logKey(),
						slog.String("group", rt.Group), slog.String("subscriber", rt.Name), slog.Any("err", err))
				}
			},
		}))
	}
}

func (rt *route) limited() bool { return len(rt.Limits) > 0 }

// permit waits until rows may start, or next or their lease ends. held replaces work. The caller must
// call release even without ok. The check for withdrawn rows comes after the wait and can take a
// query, so a rate counts from its end.
func (rt *route) permit(next, work context.Context, rows []*engine.Row) (held context.Context, release func(), ok bool) {
	executor := rt.group.c.executor
	if !rt.limited() {
		return work, func() {}, !executor.Withdrawn(work, rows...)
	}
	ctx, cancel := context.WithCancel(next)
	defer cancel()
	defer context.AfterFunc(rows[0].Lease.Context(), cancel)()
	held, release = work, func() {}
	for i, l := range rt.limiters {
		var end func()
		if work, end, ok = l.Acquire(ctx, work); !ok { //nolint:fatcontext // there are at most two
			return nil, release, false
		}
		if rt.Limits[i].Interval > 0 {
			defer end()
		} else {
			held, release = work, end
		}
	}
	return held, release, !executor.Withdrawn(work, rows...) && work.Err() == nil
}

// AtLimit reports whether a subscription of the group has used up a limit across instances.
func (c *Consumer) AtLimit(ctx context.Context, group string) bool {
	g := c.group(group)
	return g != nil && slices.ContainsFunc(g.routes, func(rt *route) bool {
		return slices.ContainsFunc(rt.limiters, func(l *limit.Limiter) bool { return l.Reached(ctx) })
	})
}

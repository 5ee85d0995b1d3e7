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

// permit waits until a row may start, or next or its lease ends. held replaces work.
func (rt *route) permit(next, work context.Context, r *engine.Row) (held context.Context, release func(), ok bool) {
	if !rt.limited() {
		return work, func() {}, true
	}
	ctx, cancel := context.WithCancel(next)
	defer cancel()
	defer context.AfterFunc(r.Lease.Context(), cancel)()
	var releases []func()
	release = func() {
		for _, f := range releases {
			f()
		}
	}
	for _, l := range rt.limiters {
		var f func()
		if work, f, ok = l.Acquire(ctx, work); !ok { //nolint:fatcontext // there are at most two
			release()
			return nil, nil, false
		}
		releases = append(releases, f)
	}
	return work, release, true
}

// AtLimit reports whether a subscription of the group has used up a limit across instances.
func (c *Consumer) AtLimit(ctx context.Context, group string) bool {
	g := c.group(group)
	return g != nil && slices.ContainsFunc(g.routes, func(rt *route) bool {
		return slices.ContainsFunc(rt.limiters, func(l *limit.Limiter) bool { return l.Reached(ctx) })
	})
}

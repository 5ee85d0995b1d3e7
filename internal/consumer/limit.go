package consumer

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/internal/limit"
)

func (rt *route) addLimiters(of string) {
	cfg := &rt.group.c.cfg
	for _, l := range rt.Limits {
		activity := "claiming the global concurrency of " + of
		if l.Interval > 0 {
			activity = "claiming the rate limit of " + of
		}
		stage := cfg.Renewer.Progress().Stage(activity)
		rt.limiters = append(rt.limiters, limit.New(limit.Config{
			Limit: l, Store: rt.group.c.store.metadata, Name: rt.logKey(), Lease: cfg.Renewer.Lease(),
			Queued: func() int { return max(0, rt.pool.queue.Load(rt).Rows/rt.batchSize()-rt.workers()) },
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

// permit is the right to call a subscription's handler once, under all of its limits.
type permit struct {
	granted bool
	ctx     context.Context //nolint:containedctx // replaces the worker's, and also ends if the permit lapses
	parts   []*limit.Permit
}

// acquire waits for a permit, which is not granted if next or the lease ends first. The caller
// must release it in either case.
func (rt *route) acquire(next, work context.Context, lease *engine.Lease) *permit {
	p := &permit{granted: true, ctx: work}
	if !rt.limited() {
		return p
	}
	wait, cancel := context.WithCancel(next)
	defer cancel()
	defer context.AfterFunc(lease.Context(), cancel)()
	for _, l := range rt.limiters {
		part := l.Acquire(wait, p.ctx)
		if p.granted = part != nil; !p.granted {
			break
		}
		p.ctx, p.parts = part.Context(), append(p.parts, part)
	}
	return p
}

// startHandler is called just before the application's function. If the permit no longer allows
// that, it defers all messages of the attempt, and returns the error to pass on.
func (a *attempt) startHandler() error {
	if !a.rt.limited() {
		return nil
	}
	defer a.inbox.clock.pause()()
	if !slices.ContainsFunc(a.permit.parts, func(p *limit.Permit) bool { return !p.Start() }) {
		return nil
	}
	a.refused.Store(true)
	for i := range a.members {
		a.members[i].deferred.Store(true)
	}
	return errDeferred
}

// wrapperTime is how soon after the start a wrapper such as gormstore.Handle asks for the transaction.
// One that asks later was called by the application's function, which has then really started.
const wrapperTime = 5 * time.Millisecond

// BeginTx implements handlercall.Attempt.
func (a *attempt) BeginTx(begin func() error) error {
	if a.permit == nil || a.inbox.begun() {
		return begin()
	}
	undone, asked := slices.ContainsFunc(a.permit.parts, func(p *limit.Permit) bool { return p.UndoStart(wrapperTime) }), time.Now()
	if err := begin(); err != nil {
		return err
	}
	if err := a.recheck(time.Since(asked)); err != nil || !undone {
		return err
	}
	return a.startHandler()
}

// release may be called repeatedly. Without a start, the permit is free for the next message.
func (p *permit) release() {
	for _, part := range p.parts {
		part.Release()
	}
}

// countDetachedCall uses up the permit if the attempt cannot see whether its handler is called.
func (a *attempt) countDetachedCall() {
	if a.permit != nil && a.rt.Detached.Load() {
		for _, part := range a.permit.parts {
			part.Count()
		}
	}
}

// AtLimit reports whether a subscription of the group has used up a limit across instances.
func (c *Consumer) AtLimit(ctx context.Context, group string) bool {
	g := c.group(group)
	return g != nil && slices.ContainsFunc(g.routes, func(rt *route) bool {
		return slices.ContainsFunc(rt.limiters, func(l *limit.Limiter) bool { return l.Reached(ctx) })
	})
}

package consumer

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/capbus/gocap/internal/diag/advice"
)

const (
	// warnFor is how long a warning outlasts the last time that its condition was seen.
	warnFor = 2 * time.Minute
	// longWait is how long a receiver or a handler must wait for a resource before that is reported.
	longWait = 10 * time.Second
)

// warn reports a condition of a subject, and logs it unless it is active already.
func (c *Consumer) warn(ctx context.Context, msg, subject, detail string) {
	if c.cfg.Advice.Add(advice.Warning{Message: msg, Subject: subject, Text: msg + ": " + detail, For: warnFor}) {
		c.cfg.Log.Log.LogAttrs(ctx, slog.LevelWarn, msg, slog.String("detail", detail))
	}
}

// Warnings returns the current warnings. The released type subscribe.Consumer has it by embedding.
func (c *Consumer) Warnings() []string {
	texts := c.cfg.Advice.All()
	if note := c.TenantNote(); note != "" {
		texts = append(texts, note)
	}
	return texts
}

// ReviewCapacity warns of a lasting shortage of workers, connections or memory. One goroutine calls it
// every few seconds.
func (c *Consumer) ReviewCapacity(ctx context.Context) {
	for _, rt := range c.queues {
		rt.reviewConflicts(ctx)
	}
	short := c.reviewPooler(ctx) || c.reviewConnections(ctx)
	c.reviewCrowding(ctx)
	for _, g := range c.groups {
		g.mu.Lock()
		waiting := g.waits.lasting()
		g.mu.Unlock()
		if waiting {
			g.warnOfLimit(ctx, "its waiting messages fill its memory; give the slow subscription subscribe.OwnWorkers, or raise MaxInFlightBytes if they are large")
		}
		for _, rt := range g.routes {
			rt.reviewWorkers(ctx, short)
			rt.reviewStarvation(ctx)
		}
	}
}

// reviewStarvation warns if the subscription has long had messages for which a spare worker would have started.
func (rt *route) reviewStarvation(ctx context.Context) {
	c, line := rt.group.c, rt.pool.queue.Load(rt)
	lacksWorker := !c.cfg.SpareWorkers && line.Occupied && line.Running == 0 && !line.Blocked && !rt.Paused()
	switch {
	case !lacksWorker, line.Rows == 0 && (!rt.yielded.Load() || rt.countBacklog(ctx) == 0):
		rt.starvedSince = time.Time{}
	case rt.starvedSince.IsZero(), rt.lastStart.Load() > rt.starvedSince.UnixNano():
		rt.starvedSince = time.Now()
	case time.Since(rt.starvedSince) >= longWait:
		c.warn(ctx, "messages wait for the long handlers of other subscriptions", rt.LogKey(), fmt.Sprintf(
			"subscription %s of group %s has no spare worker, because Options.Concurrency is set; set subscribe.Concurrency on the "+
				"subscriptions instead, or give the slow one subscribe.OwnWorkers", rt.Name, rt.Group))
	}
}

// waitMeter measures the time in which any receiver waits. Behind a backlog, each wait ends as soon as
// a few messages are handled, so only their sum shows it.
type waitMeter struct {
	waiters        int
	waited         time.Duration
	since, updated time.Time
}

func (w *waitMeter) add(waiters int) {
	now := time.Now()
	if w.waiters > 0 {
		w.waited += now.Sub(w.updated)
	}
	w.waiters, w.updated = w.waiters+waiters, now
}

// lasting ends a period of at least longWait, and reports whether receivers have waited for most of it.
func (w *waitMeter) lasting() bool {
	w.add(0)
	period, waited := w.updated.Sub(w.since), w.waited
	if period < longWait {
		return false
	}
	w.since, w.waited = w.updated, 0
	return waited >= period/4*3
}

// warnOfLimit is called while a limit keeps the group from receiving.
func (g *group) warnOfLimit(ctx context.Context, cause string) {
	if peers := g.peers.Load(); len(g.routes) > 1 || peers != nil && len(*peers) > 0 {
		g.c.warn(ctx, "a backlog keeps the messages of other subscriptions in the broker", g.name, "group "+g.name+" has stopped receiving, because "+cause)
	}
}

// engineConnections is what a bus needs by default for its own statements and its heartbeats.
const engineConnections = 4

// reviewConnections reports whether handlers have long been waiting for their transactions.
func (c *Consumer) reviewConnections(ctx context.Context) bool {
	slots, wanted, since := c.attempts.Slots.Shortage()
	if since.IsZero() || time.Since(since) < longWait {
		return false
	}
	workers := 0
	for _, g := range c.groups {
		for _, p := range g.pools {
			if slices.ContainsFunc(p.routes, func(rt *route) bool { return rt.BeginsTx }) {
				workers += p.currentSize()
			}
		}
	}
	if slots > 1 { // SQLite has one writer, whatever its pool
		c.warnOfConnections(ctx, "handlers wait for database connections", fmt.Sprintf("the pool allows %d inbox transactions at once, so slow handlers delay "+
			"all others; give it at least %d connections (MaxConns, or pool_max_conns with pgx), or lower Concurrency", slots, max(workers, wanted)+engineConnections))
	}
	return true
}

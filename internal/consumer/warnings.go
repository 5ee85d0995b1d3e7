package consumer

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"
)

const (
	// warnFor is how long a warning outlasts the last time that its condition was seen.
	warnFor = 2 * time.Minute
	// longWait is how long a receiver or a handler must wait for a resource before that is reported.
	longWait = 10 * time.Second
)

// conditions holds the warnings that end with their cause. It is safe for concurrent use.
type conditions struct {
	mu     sync.Mutex
	active map[string]condition
}

type condition struct {
	text string
	seen time.Time
}

// warn reports a condition of a subject, and logs it unless it is active already.
func (c *Consumer) warn(ctx context.Context, msg, subject, detail string) {
	w, key := &c.conditions, msg+subject
	w.mu.Lock()
	if w.active == nil {
		w.active = map[string]condition{}
	}
	known := time.Since(w.active[key].seen) < warnFor
	w.active[key] = condition{msg + ": " + detail, time.Now()}
	w.mu.Unlock()
	if !known {
		c.cfg.Log.Log.LogAttrs(ctx, slog.LevelWarn, msg, slog.String("detail", detail))
	}
}

// Warnings describes the conditions that delay messages now, and that the user can change.
func (c *Consumer) Warnings() (texts []string) {
	if note := c.TenantNote(); note != "" {
		texts = append(texts, note)
	}
	c.conditions.mu.Lock()
	defer c.conditions.mu.Unlock()
	for _, w := range c.conditions.active {
		if time.Since(w.seen) < warnFor {
			texts = append(texts, w.text)
		}
	}
	slices.Sort(texts)
	return texts
}

// ReviewCapacity warns of a lasting shortage of workers, connections or memory. One goroutine calls it
// every few seconds.
func (c *Consumer) ReviewCapacity(ctx context.Context) {
	short := c.reviewConnections(ctx)
	for _, g := range c.groups {
		g.mu.Lock()
		waiting := g.waits.lasting()
		g.mu.Unlock()
		if waiting {
			g.warnOfLimit(ctx, "its waiting messages fill its memory; give the slow subscription subscribe.OwnWorkers, or raise MaxInFlightBytes if they are large")
		}
		for _, rt := range g.routes {
			rt.reviewWorkers(ctx, short)
		}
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
				workers += p.size
			}
		}
	}
	if slots > 1 { // SQLite has one writer, whatever its pool
		c.warn(ctx, "handlers wait for database connections", "", fmt.Sprintf("the pool allows %d inbox transactions at once, so slow handlers delay "+
			"all others; give it at least %d connections (MaxConns, or pool_max_conns with pgx), or lower Concurrency", slots, max(workers, wanted)+engineConnections))
	}
	return true
}

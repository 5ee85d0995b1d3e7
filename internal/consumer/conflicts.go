package consumer

import (
	"context"
	"fmt"
	"time"

	"github.com/capbus/gocap/internal/consumer/attempt"
)

const (
	// manyConflicts is the least number for a warning. One conflict of a long handler costs much time too.
	manyConflicts = 5
	// conflictWindow is the period after which earlier conflicts no longer count.
	conflictWindow = time.Minute

	conflictWarning = "handlers lose much of their time to deadlocks or other conflicts"
)

// conflictWatch holds the totals from the start of a window. Only ReviewCapacity uses it.
type conflictWatch struct {
	since  time.Time
	totals attempt.Conflicts
	warned time.Time
}

// active reports whether Health lists the warning.
func (w *conflictWatch) active() bool { return time.Since(w.warned) < warnFor }

// reviewConflicts warns if conflicts take a quarter of the time of the subscription's workers. Their number
// alone says little, because a busy subscription can have some without any harm.
func (rt *route) reviewConflicts(ctx context.Context) {
	w, totals := &rt.conflicts, rt.runner.Conflicts()
	elapsed := time.Since(w.since)
	count := totals.Count - w.totals.Count
	lost := totals.Lost - w.totals.Lost
	available := min(max(elapsed, longWait), conflictWindow) * time.Duration(rt.workers())
	costly := count >= manyConflicts && lost >= available/4
	if costly || count == 0 || elapsed >= conflictWindow {
		w.since = time.Now()
		w.totals = totals
	}
	if !costly {
		return
	}
	w.warned = time.Now()
	rt.withdrawWorkersAdvice()
	rt.group.c.warn(ctx, conflictWarning, rt.LogKey(), fmt.Sprintf("subscription %s of group %s keeps its row locks until its handler returns; "+
		"write rows in one order, such as by id, or set subscribe.GlobalConcurrency(1); more connections or workers make it worse", rt.Name, rt.Group))
}

// warnOfConnections is warn for the advice to add connections. While conflicts occupy the connections that
// advice is wrong, so it is withdrawn instead.
func (c *Consumer) warnOfConnections(ctx context.Context, msg, detail string) {
	for _, rt := range c.queues {
		if rt.conflicts.active() {
			c.cfg.Advice.Remove(msg, "")
			return
		}
	}
	c.warn(ctx, msg, "", detail)
}

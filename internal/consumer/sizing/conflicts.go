package sizing

import (
	"context"
	"fmt"
	"time"

	"github.com/capbus/gocap/internal/consumer/attempt"
	"github.com/capbus/gocap/internal/diag/advice"
	"github.com/capbus/gocap/internal/diag/condition"
)

const (
	// manyConflicts is the least number for a warning. One conflict of a long handler costs much time too.
	manyConflicts = 5
	// conflictWindow is the period after which earlier conflicts no longer count.
	conflictWindow = time.Minute
)

// conflictWatch holds the totals from the start of a window.
type conflictWatch struct {
	since  time.Time
	totals attempt.Conflicts
	warned time.Time
}

// active reports whether Health lists the warning.
func (c *conflictWatch) active() bool { return time.Since(c.warned) < advice.ConditionLasts }

// ReviewConflicts warns if conflicts take a quarter of the time of the subscription's workers. Their number
// alone says little, because a busy subscription can have some without any harm. It reports whether the warning is active.
func (w *Workers) ReviewConflicts(ctx context.Context) (active bool) {
	watch := &w.conflicts
	now := w.subscription.Stats()
	elapsed := time.Since(watch.since)
	count := now.Conflicts.Count - watch.totals.Count
	lost := now.Conflicts.Lost - watch.totals.Lost
	available := min(max(elapsed, LongWait), conflictWindow) * time.Duration(now.Workers)
	costly := count >= manyConflicts && lost >= available/4
	if costly || count == 0 || elapsed >= conflictWindow {
		watch.since = time.Now()
		watch.totals = now.Conflicts
	}
	if !costly {
		return watch.active()
	}
	watch.warned = time.Now()
	w.withdrawAdvice()
	w.conditions.Warn(ctx, condition.Conflicts, w.route.LogKey(), fmt.Sprintf("%s keeps its row locks until its handler returns; "+
		"write rows in one order, such as by id, or set subscribe.GlobalConcurrency(1); more connections or workers make it worse", condition.Subscription(w.route.Name, w.route.Group)))
	return true
}

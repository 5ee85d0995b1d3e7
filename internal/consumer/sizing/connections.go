package sizing

import (
	"context"
	"fmt"
	"time"

	"github.com/capbus/gocap/internal/consumer/attempt"
	"github.com/capbus/gocap/internal/diag/advice"
	"github.com/capbus/gocap/internal/diag/condition"
	"github.com/capbus/gocap/internal/sqltx/pool/txlimit"
)

// engineConnections is what a bus needs by default for its own statements and its heartbeats.
const engineConnections = 4

// Connections reviews the storage's pool. One goroutine uses it.
type Connections struct {
	slots      *attempt.TxSlots
	conditions advice.Conditions
	crowding   crowding
	conflicts  bool // as given to the current Review
}

// NewConnections returns the reviewer of a pool.
func NewConnections(slots *attempt.TxSlots, conditions advice.Conditions) *Connections {
	return &Connections{slots: slots, conditions: conditions}
}

// Review is called every few seconds, with the duration of a lease, the number of workers whose handlers
// begin transactions, and whether Workers.ReviewConflicts has reported any subscription. It reports whether handlers lack connections.
func (c *Connections) Review(ctx context.Context, lease time.Duration, txWorkers int, conflicts bool) (short bool) {
	c.conflicts = conflicts
	short = c.reviewPooler(ctx, lease)
	if !short {
		short = c.reviewHandlers(ctx, txWorkers)
	}
	c.reviewCrowding(ctx)
	return short
}

// adviseMore gives the advice to add connections. While conflicts occupy the connections that
// advice is wrong, so it is withdrawn instead.
func (c *Connections) adviseMore(ctx context.Context, kind condition.Kind, detail string) {
	if c.conflicts {
		c.conditions.Notes.Remove(string(kind), "")
		return
	}
	c.conditions.Warn(ctx, kind, "", detail)
}

// reviewPooler reports whether the instance limits its transactions for the sake of its heartbeats.
func (c *Connections) reviewPooler(ctx context.Context, lease time.Duration) bool {
	limit, wanted, remaining := c.slots.PoolerLimit(lease)
	if limit == 0 {
		return false
	}
	c.conditions.Warn(ctx, condition.LeasesExpire, "", fmt.Sprintf(
		"this instance limits its inbox transactions to %d of %d, and lifts that limit step by step in about %s; if the database or the network "+
			"had stalled, no action is needed; if you use a pooler or proxy, its connections may have run out: allow at least %d for each instance, "+
			"or lower Concurrency", limit, wanted, remaining.Round(time.Second), wanted+engineConnections))
	return true
}

// reviewHandlers reports whether handlers have long been waiting for their transactions.
func (c *Connections) reviewHandlers(ctx context.Context, workers int) bool {
	slots, wanted, since := c.slots.Shortage()
	if since.IsZero() || time.Since(since) < LongWait {
		return false
	}
	if slots > 1 { // SQLite has one writer, whatever its pool
		c.adviseMore(ctx, condition.PoolShort, fmt.Sprintf("the pool allows %d inbox transactions at once, so slow handlers delay "+
			"all others; give it at least %d connections (MaxConns, or pool_max_conns with pgx), or lower Concurrency", slots, max(workers, wanted)+engineConnections))
	}
	return true
}

// crowding remembers the pool's usage from one review to the next.
type crowding struct {
	waited time.Duration // see txlimit.Usage
	at     time.Time
	since  time.Time // from then on, some call has always waited; zero if none does
}

// waiters returns the average number of the application's calls that have waited for a connection since the last review.
func (c *crowding) waiters(pool *txlimit.Slots) int {
	waited := pool.Usage().Waited - time.Duration(pool.Hold.Waited.Load())
	_, n := pool.Counts(txlimit.Request)
	if elapsed := time.Since(c.at); !c.at.IsZero() && elapsed > 0 {
		n += int(max(waited-c.waited, 0) / elapsed)
	}
	c.waited = waited
	c.at = time.Now()
	return n
}

// reviewCrowding warns if the application's calls have long been waiting for connections.
func (c *Connections) reviewCrowding(ctx context.Context) {
	pool := c.slots.Pool()
	waiters := c.crowding.waiters(pool)
	switch {
	case waiters == 0 || !pool.LimitsRequests():
		c.crowding.since = time.Time{}
	case c.crowding.since.IsZero():
		c.crowding.since = time.Now()
	case time.Since(c.crowding.since) >= LongWait:
		limit := pool.Usage().Limit
		c.adviseMore(ctx, condition.PoolCrowded, fmt.Sprintf("the pool has %d connections, and about %d more calls wait; "+
			"raise MaxConns (pool_max_conns with pgx) to %d, or limit the concurrent requests; on a pgx pool with hooks, or behind a wrapper of gorm's pool, "+
			"handlers wait behind all requests until then", limit, waiters, limit+waiters))
	}
}

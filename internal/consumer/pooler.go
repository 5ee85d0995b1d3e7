package consumer

import (
	"context"
	"fmt"
	"time"
)

// reviewPooler reports whether the instance limits its transactions for the sake of its heartbeats.
func (c *Consumer) reviewPooler(ctx context.Context) bool {
	limit, wanted, remaining := c.attempts.Slots.PoolerLimit(c.cfg.Renewer.Lease())
	if limit == 0 {
		return false
	}
	c.warn(ctx, "leases have repeatedly expired while heartbeats got no reply and handlers had open transactions", "", fmt.Sprintf(
		"this instance limits its inbox transactions to %d of %d, and lifts that limit step by step in about %s; if the database or the network "+
			"had stalled, no action is needed; if you use a pooler or proxy, its connections may have run out: allow at least %d for each instance, "+
			"or lower Concurrency", limit, wanted, remaining.Round(time.Second), wanted+engineConnections))
	return true
}

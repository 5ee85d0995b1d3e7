package consumer

import (
	"context"
	"fmt"
)

// reviewPooler reports whether the instance limits its transactions for the sake of its heartbeats.
func (c *Consumer) reviewPooler(ctx context.Context) bool {
	limit, wanted := c.attempts.Slots.PoolerLimit(c.cfg.Renewer.Lease())
	if limit == 0 {
		return false
	}
	c.warn(ctx, "heartbeats have waited behind the transactions of handlers, as in a full pooler", "", fmt.Sprintf(
		"leases have expired, so this instance limits its inbox transactions to %d; raise the pooler's size (default_pool_size in PgBouncer) "+
			"to at least %d for each instance, or lower Concurrency", limit, wanted+engineConnections))
	return true
}

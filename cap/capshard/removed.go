package capshard

import (
	"context"
	"slices"
	"time"

	"github.com/capbus/gocap/transport"
)

// Each shard drops the topics that were removed in its database. That is not enough: Config.ShardOf may no longer know
// such a topic, and a shard that was added later has never had it.

// askAgainAfter keeps a shard that is down from delaying every batch of the others.
const askAgainAfter = time.Minute

// isRemoved reports whether an operator has removed a topic of the group in a shard, and no shard still takes it.
func (r *router) isRemoved(ctx context.Context, topic string) bool {
	isOwn := slices.ContainsFunc(r.topics, func(pattern string) bool { return transport.Match(pattern, topic) })
	return !isOwn && r.definitions.drops(ctx, r.fullGroup, topic)
}

// drops reports false unless all shards answer.
func (d *shardDefinitions) drops(ctx context.Context, group, topic string) (removed bool) {
	if failed := d.failedAt.Load(); failed != nil && time.Since(*failed) < askAgainAfter {
		return false
	}
	for _, c := range d.catalogs {
		if !readCatalog(ctx, c) {
			d.failedAt.Store(new(time.Now()))
			return false
		}
		if c.Latest().Of(group).Takes(topic) {
			return false
		}
		removed = removed || c.Drops(group, topic)
	}
	return removed
}

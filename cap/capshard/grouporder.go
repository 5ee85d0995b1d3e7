package capshard

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/capbus/gocap/internal/metadata/groupdef"
	"github.com/capbus/gocap/storage"
)

// A role whose own subscriptions keep no order still receives for the ordered ones of other roles, which only the
// shards' definitions list.

// shardDefinitions has a copy of each shard's definitions. It is safe for concurrent use.
type shardDefinitions struct {
	catalogs []*groupdef.Catalog
	answers  atomic.Int64              // the index of the shard that has answered last
	failedAt atomic.Pointer[time.Time] // when a shard has last not answered drops
}

func newShardDefinitions(shards map[string]storage.Storage, version string) *shardDefinitions {
	d := &shardDefinitions{}
	for _, name := range slices.Sorted(maps.Keys(shards)) {
		d.catalogs = append(d.catalogs, groupdef.NewCatalog(shards[name], version))
	}
	return d
}

// readAll reads the shards that answer in time. A new shard lacks the subscriptions that have not run since it was added.
func (d *shardDefinitions) readAll(ctx context.Context) {
	var reading sync.WaitGroup
	for _, c := range d.catalogs {
		reading.Go(func() { readCatalog(ctx, c) })
	}
	reading.Wait()
}

// readAny makes the copy of one shard current. That shows a new subscription, because its Start adds it to all of them.
func (d *shardDefinitions) readAny(ctx context.Context) {
	first := int(d.answers.Load())
	for n := range d.catalogs {
		i := (first + n) % len(d.catalogs)
		if readCatalog(ctx, d.catalogs[i]) {
			d.answers.Store(int64(i))
			return
		}
	}
}

func readCatalog(ctx context.Context, c *groupdef.Catalog) (ok bool) {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	_, err := c.Current(ctx)
	return err == nil
}

// keepsOrder reports whether a group has an ordered subscription in any copy.
func (d *shardDefinitions) keepsOrder(group string) bool {
	isOrdered := func(s groupdef.Subscription) bool { return s.Order != groupdef.Unordered }
	return slices.ContainsFunc(d.catalogs, func(c *groupdef.Catalog) bool {
		return slices.ContainsFunc(c.Latest().Of(group).Subscriptions, isOrdered)
	})
}

// NeedsOrder implements extension.Forwarder.
func (r *router) NeedsOrder(ctx context.Context) bool {
	r.definitions.readAll(ctx)
	return r.definitions.keepsOrder(r.fullGroup)
}

// ordersKeys reports whether the keys of a batch count. It is called after the batch has arrived.
func (r *router) ordersKeys(ctx context.Context) bool {
	if r.ordered || !r.canOrder {
		return r.ordered
	}
	r.definitions.readAny(ctx)
	return r.definitions.keepsOrder(r.fullGroup)
}

package rollout

import (
	"context"
	"maps"
	"slices"

	"github.com/capbus/gocap/internal/consumer/orderkey"
	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/storage"
)

// The stored key of a message depends on its subscription's order. After that has changed, a key's new rows must
// still wait for its old ones. So they get the old stored key for as long as that has unfinished rows.

// maxCheckedKeys is the most unfinished keys among which HasOnlyOwnKeys looks for an old one.
const maxCheckedKeys = 200

// BeforeInsert is called directly before each attempt to insert records, within its timeout. It makes them obey the
// current definition, however long ago they were made.
func (g *Group) BeforeInsert(ctx context.Context, lease *engine.Lease, recs []*storage.Record) error {
	if err := g.ro.readDefinitions(ctx); err != nil {
		return err
	}
	g.followAssignments(recs, g.keysOfRow)
	d := g.defined()
	for _, rec := range recs {
		if d.arriving[rec.Subscriber] && rec.Key != "" && len(d.Subscription(rec.Subscriber).Gathering) > 0 {
			return errCopying
		}
	}
	return g.continueKeys(ctx, lease, recs)
}

// continueKeys gives records the stored key under which earlier messages of their key wait, if there is one. It
// reads nothing unless a subscription has mixed keys.
func (g *Group) continueKeys(ctx context.Context, lease *engine.Lease, recs []*storage.Record) error {
	for _, s := range g.defined().Subscriptions {
		if !s.MixedKeys {
			continue
		}
		candidates := map[*storage.Record][]string{}
		keys := map[string]bool{}
		for _, rec := range recs {
			if rec.Subscriber != s.Name || rec.Key == "" || orderkey.IsDerived(rec.Key) {
				continue
			}
			candidates[rec] = orderkey.OfRow(rec, &g.traits).Variants()
			for _, key := range candidates[rec] {
				keys[key] = true
			}
		}
		waiting, err := g.unfinishedKeys(ctx, lease, s.Name, slices.Sorted(maps.Keys(keys)))
		if err != nil {
			return err
		}
		for rec, variants := range candidates {
			if i := slices.IndexFunc(variants, func(key string) bool { return waiting[key] }); i >= 0 {
				rec.Key = variants[i]
			}
		}
	}
	return nil
}

func (g *Group) unfinishedKeys(ctx context.Context, lease *engine.Lease, subscriber string, keys []string) (map[string]bool, error) {
	unfinished := map[string]bool{}
	for part := range slices.Chunk(keys, storage.MaxPage) {
		heads, err := lease.Heads(ctx, storage.HeadQuery{Group: g.name, Subscriber: subscriber, Keys: part})
		if err != nil {
			return nil, err
		}
		for _, h := range heads {
			unfinished[h.Key] = true
		}
	}
	return unfinished, nil
}

// HasOnlyOwnKeys reports whether all unfinished rows of a subscription have the keys that this instance would give
// them. It reports false if there are too many to tell.
func (ro *Rollout) HasOnlyOwnKeys(ctx context.Context, group, subscriber string) (bool, error) {
	lease := ro.cfg.Renewer.Current()
	if lease == nil {
		return false, nil
	}
	heads, err := lease.Heads(ctx, storage.HeadQuery{Group: group, Subscriber: subscriber, Limit: maxCheckedKeys})
	if err != nil || len(heads) == 0 || len(heads) == maxCheckedKeys {
		return err == nil && len(heads) == 0, err
	}
	filter := storage.Filter{Box: storage.Inbox}
	for _, h := range heads {
		filter.IDs = append(filter.IDs, h.ID)
	}
	l, err := ro.cfg.Storage.List(ctx, filter, storage.Page{Limit: storage.MaxPage, Content: true})
	if err != nil || l.Next != 0 {
		return false, err
	}
	rt := ro.queues[queueKey{group, subscriber}]
	traits := &ro.group(group).traits
	return !slices.ContainsFunc(l.Rows, func(row *storage.Row) bool { return row.Key != orderkey.OfRow(row.Record, traits).For(rt) }), nil
}

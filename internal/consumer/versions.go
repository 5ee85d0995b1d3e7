package consumer

import (
	"context"
	"slices"

	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/storage"
)

// SetSuccessors sets the versions of the instances that list this one's in Options.AlsoVersions. They
// may get a message first, while its earlier copy still waits in this version's queue.
func (c *Consumer) SetSuccessors(versions []string) { c.successors.Store(&versions) }

// relatedVersions returns the other versions that belong to this service.
func (c *Consumer) relatedVersions() (versions []string) {
	for _, other := range c.cfg.OtherVersions {
		versions = append(versions, other.Version())
	}
	if successors := c.successors.Load(); successors != nil {
		versions = append(versions, *successors...)
	}
	slices.Sort(versions)
	return slices.Compact(versions)
}

// withoutVersionDuplicates leaves out the records whose subscription has their message in another version.
// It is called before the insert, so two versions never both drop a message. It retries until ctx ends.
func (g *group) withoutVersionDuplicates(ctx context.Context, recs []*storage.Record) ([]*storage.Record, error) {
	versions := g.c.relatedVersions()
	if len(versions) == 0 {
		return recs, nil
	}
	// An unmatched row is checked when it is split. The instances of each version need their own replies and broadcasts.
	checked := slices.DeleteFunc(slices.Clone(recs), func(rec *storage.Record) bool {
		rt := g.c.routeOf(rec)
		return rec.Subscriber == "" || rt != nil && rt.Announce != nil
	})
	duplicates, err := g.identity.InVersions(ctx, append(versions, g.c.cfg.Version), checked)
	return slices.DeleteFunc(recs, func(rec *storage.Record) bool { return duplicates[rec.ID] }), err
}

// dropUnmatched deletes an unmatched row whose subscriptions all have its message in another version.
func dropUnmatched(ctx context.Context, lease *engine.Lease, rec *storage.Record) error {
	ctx, cancel := context.WithTimeout(ctx, statementTimeout)
	defer cancel()
	if _, err := lease.TakeOver(ctx, storage.Query{IDs: []storage.ID{rec.ID}}); err != nil {
		return err
	}
	_, err := lease.Settle(ctx, storage.Outcome{ID: rec.ID, Kind: storage.Succeed, After: -1})
	return err
}

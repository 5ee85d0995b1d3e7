package gormstore

import (
	"context"
	"slices"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// behindWithdrawn counts the failed rows after withdrawn ones have used up the limit of the index of failures.
// newest are the other rows of that scan.
//
// Withdrawn rows expire, so the failures that are kept forever have their own range in the index of expiries. Those
// that are held or wait for their callback are in the indexes of unfinished rows. No index tells the rest apart.
func (c *counter) behindWithdrawn(ctx context.Context, s *Store, q storage.CountQuery, in dialect.Ranges, newest []countedGroup) error {
	kept, more, err := s.countFirst(ctx, q.Box, dialect.ByKept, in, q.Most, c.bySubscriber)
	if err != nil {
		return err
	}
	lasting := slices.DeleteFunc(slices.Concat(kept, c.unfinished), func(g countedGroup) bool { return g.withdrawn || g.expiring })
	expiring := slices.DeleteFunc(slices.Clone(newest), func(g countedGroup) bool { return !g.expiring })
	c.add(storage.StateFailed, slices.Concat(lasting, expiring), q.Most, more || c.keysCut || len(expiring) > 0)
	return nil
}

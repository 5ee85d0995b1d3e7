package gormstore

import (
	"context"
	"slices"
	"time"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// lookupTimeout bounds findPublished. Its query can wait behind a schema change that waits for the caller.
const lookupTimeout = time.Second

// prepareForDuplicates keeps a duplicate from blocking other publishers. It returns ErrDuplicate for a given
// id that is stored. If it cannot tell, it returns the dialect, and each given id must then start a
// statement from InsertAfterPlaceholder, which costs more. The insert still refuses any duplicate that this misses.
func (w *writer) prepareForDuplicates(ctx context.Context, recs []*storage.Record) (dialect.DuplicateAvoider, error) {
	d, ok := w.s.d.(dialect.DuplicateAvoider)
	if !ok || w.readCommitted {
		return nil, nil
	}
	given := dialect.GivenIDs(recs)
	if len(given) == 0 {
		return nil, nil
	}
	if avoids, err := d.AvoidsDuplicates(ctx, w.exec); err != nil || !avoids {
		return nil, err
	}
	found, ok := w.s.findPublished(ctx, d, given)
	if !ok {
		return d, nil
	}
	for id := range found {
		// The row may have been deleted since, or by this transaction.
		if stored, err := d.LockPublished(ctx, w.exec, id); err != nil || !stored {
			return d, err
		}
		return nil, storage.ErrDuplicate
	}
	return nil, nil
}

// untilNextGivenID returns the number of records before the next one with a given id, after the first.
func untilNextGivenID(recs []*storage.Record) int {
	if i := slices.IndexFunc(recs[1:], func(r *storage.Record) bool { return r.GivenID }); i >= 0 {
		return i + 1
	}
	return len(recs)
}

// findPublished returns one of the ids that is in the outbox. It gives up if no connection is free, an open
// transaction has written one of them, or the query fails. It cannot run in the caller's transaction: a plain
// read would start its snapshot early, and a locking read of a missing id would block inserts.
func (s *Store) findPublished(ctx context.Context, d dialect.DuplicateAvoider, ids []storage.ID) (_ dialect.IDSet, ok bool) {
	if s.sqlDB == nil || s.exhausted() {
		return nil, false
	}
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	if s.ready(ctx) != nil { // without autocommit, the query's locks would stay on a connection of the pool
		return nil, false
	}
	found := dialect.IDSet{}
	for part := range slices.Chunk(ids, dialect.MaxRows) {
		if err := d.FindPublished(part).IDs(ctx, s.sqlDB, found); err != nil || len(found) > 0 {
			return found, err == nil
		}
	}
	return nil, true
}

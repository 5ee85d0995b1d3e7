package gormstore

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// importRows inserts rows that have a history elsewhere, as "gocap import" does. It inserts the
// records into the table of m, which is from Join, and applies their outcomes in the same
// transaction, so that a finished message never appears as waiting. It skips records that exist,
// and returns the others. If it cannot take one, the error wraps storage.ErrUnstorable.
func (s *Store) importRows(ctx context.Context, m storage.Member, recs []*storage.Record, outcomes []storage.Outcome) ([]*storage.Record, error) {
	own, ok := m.(*member)
	if !ok || own.s != s {
		return nil, errors.New("gormstore: import: the member is not from this store")
	}
	inserted := dialect.IDSet{}
	err := s.inTx(ctx, func(ctx context.Context, tx dialect.Conn) error {
		clear(inserted)
		if err := own.insertImported(ctx, tx, recs, inserted); err != nil {
			return err
		}
		ofInserted := slices.DeleteFunc(slices.Clone(outcomes), func(o storage.Outcome) bool { return !inserted[o.ID] })
		lost, err := s.settleIn(ctx, tx, dialect.Completion{Box: own.box, Owner: own.owner}, ofInserted)
		if err == nil && len(lost) > 0 {
			return fmt.Errorf("row %s cannot take an outcome", lost[0])
		}
		return err
	})
	if err != nil {
		return nil, own.failed("import into", err)
	}
	return among(recs, inserted), nil
}

func (m *member) insertImported(ctx context.Context, tx dialect.Conn, recs []*storage.Record, inserted dialect.IDSet) error {
	if m.box == storage.Inbox {
		return m.insertAll(ctx, tx, recs, inserted)
	}
	w := &writer{s: m.s, exec: tx, readCommitted: true}
	for _, rec := range recs {
		owned := *rec
		owned.Owner = m.owner
		owned.GivenID = true
		if err := w.append(ctx, []*storage.Record{&owned}); err == nil {
			inserted[rec.ID] = true
		} else if tooLarge := m.s.fits([]*storage.Record{rec}); tooLarge != nil {
			return fmt.Errorf("%w: %w", storage.ErrUnstorable, tooLarge)
		} else if !errors.Is(err, storage.ErrDuplicate) {
			return err
		}
	}
	return nil
}

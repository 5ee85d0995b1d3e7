package gormstore

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/capbus/gocap/internal/util/backoff"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// Reserve implements storage.Operator, with a transaction for each part of the rows. In PostgreSQL's inbox, it then
// waits for just over a second, after which no poll of a busy key skips them.
func (s *Store) Reserve(ctx context.Context, r storage.Reservation, f storage.Filter) error {
	f.Box = r.Box
	f.IDs = nil
	if err := cmp.Or(s.err, r.Validate(), f.Validate()); err != nil {
		return err
	}
	part := r
	for part.Rows = range slices.Chunk(r.Rows, dialect.MaxRows) {
		if err := s.reservePart(ctx, part, f); err != nil {
			return err
		}
	}
	if _, skips := s.d.(dialect.HeadLoader); skips && r.Box == storage.Inbox && !backoff.Sleep(ctx, boundLife) {
		return fmt.Errorf("gormstore: reserve %s: %w", r.Box, ctx.Err())
	}
	return nil
}

func (s *Store) reservePart(ctx context.Context, r storage.Reservation, f storage.Filter) error {
	f.IDs = r.IDs()
	_, err := s.changeEach(ctx, storage.Requeue, f, func(ctx context.Context, tx dialect.Conn, f storage.Filter, done dialect.IDSet) error {
		o, err := s.searchSQL(ctx, tx, f, "")
		if err != nil {
			return err
		}
		set, where := o.Reserve(r.Mark, f)
		if err := o.Change(ctx, tx, set, f.IDs, where, done); err != nil || len(done) == 0 {
			return err
		}
		_, err = s.operatorSQL(r.Box).SetKeys(r).Exec(ctx, tx)
		return err
	})
	return err
}

// EndReservation implements storage.Operator.
func (s *Store) EndReservation(ctx context.Context, r storage.Reservation, requeue []storage.ID) ([]storage.ID, error) {
	f := storage.Filter{Box: r.Box, IDs: r.IDs()}
	if err := cmp.Or(s.err, r.Validate(), f.Validate()); err != nil {
		return nil, err
	}
	return s.changeEach(ctx, storage.Requeue, f, func(ctx context.Context, tx dialect.Conn, f storage.Filter, done dialect.IDSet) error {
		var again []storage.ID
		restored := storage.Reservation{Box: r.Box, Mark: r.Mark}
		for _, row := range r.Rows {
			switch {
			case !slices.Contains(f.IDs, row.ID):
			case slices.Contains(requeue, row.ID):
				again = append(again, row.ID)
			default:
				restored.Rows = append(restored.Rows, row)
			}
		}
		if len(restored.Rows) > 0 {
			if _, err := s.operatorSQL(r.Box).RestoreReserved(restored).Exec(ctx, tx); err != nil {
				return err
			}
		}
		if len(again) == 0 {
			return nil
		}
		o := s.operatorSQL(r.Box)
		set, where := o.RequeueReserved(r.Mark, again)
		return o.Change(ctx, tx, set, again, where, done)
	})
}

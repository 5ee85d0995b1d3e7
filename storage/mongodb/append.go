package mongodb

import (
	"context"
	"fmt"
	"slices"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/internal/givenid"
)

func (s *Store) append(ctx context.Context, w writer, recs []*storage.Record) error {
	err := w.run(ctx, func(ctx context.Context) error {
		if err := ctx.Err(); err != nil || len(recs) == 0 {
			return err
		}
		now, err := s.now(ctx)
		if err != nil {
			return err
		}
		if err := s.checkGivenIDs(ctx, recs); err != nil {
			return err
		}
		err = s.insert(ctx, s.outbox, mapped(recs, func(rec *storage.Record) *message { return s.outgoing(rec, now) }))
		if err != nil && !isConflict(err) { // unless the server has aborted the transaction, it could commit some of the records
			if t, own := w.(*transaction); own {
				t.lost = true
			}
			s.spoil(ctx)
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("mongodb: append: %w", err)
	}
	return nil
}

// checkGivenIDs finds a duplicate before the insert does, which would abort the transaction.
// One that was committed after the transaction's snapshot is a write conflict instead.
func (s *Store) checkGivenIDs(ctx context.Context, recs []*storage.Record) error {
	var given []storage.ID
	seen := make(map[storage.ID]bool, len(recs))
	for _, rec := range recs {
		if seen[rec.ID] {
			return fmt.Errorf("%s: %w", rec.ID, storage.ErrDuplicate)
		}
		seen[rec.ID] = true
		if rec.GivenID {
			given = append(given, rec.ID)
		}
	}
	if len(given) == 0 {
		return nil
	}
	found, err := find[message](ctx, s.outbox.Collection, bson.M{"_id": inIDs(given)}, byID().SetProjection(fields("seq", "headers", "header_chunks")).SetLimit(1))
	if err != nil || len(found) == 0 {
		return err
	}
	if _, err := s.load(ctx, s.outbox, found[0]); err != nil {
		return err
	}
	// A snapshot can include a commit that an election may still undo.
	if err := s.awaitMajority(ctx); err != nil {
		return err
	}
	rec := recs[slices.IndexFunc(recs, func(rec *storage.Record) bool { return rec.ID == storage.ID(found[0].ID) })]
	return fmt.Errorf("%s: %w", rec.ID, givenid.Exists(rec, found[0].Headers))
}

// awaitMajority returns when a majority has all that the primary has committed. The server
// waits for that after a write that changes nothing.
func (s *Store) awaitMajority(ctx context.Context) error {
	_, err := s.outbox.DeleteOne(withoutSession(ctx), bson.M{"_id": false})
	return err
}

func (s *Store) outgoing(rec *storage.Record, now bson.DateTime) *message {
	d := s.newMessage(rec, now)
	switch {
	case rec.Delay > 0:
		d.Status = storage.Delayed
		d.Due = new(after(now, rec.Delay) + 1) // now is truncated
	case !rec.DueAt.IsZero():
		d.Status = storage.Delayed
		d.Due = new(bson.NewDateTimeFromTime(rec.DueAt.Add(time.Millisecond - 1)))
	}
	d.enqueue()
	return d
}

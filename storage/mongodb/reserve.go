package mongodb

import (
	"cmp"
	"context"
	"slices"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"

	"github.com/capbus/gocap/storage"
)

// Reserve implements storage.Operator, with a transaction for each part of the rows.
func (s *Store) Reserve(ctx context.Context, r storage.Reservation, f storage.Filter) error {
	f.Box = r.Box
	f.IDs = nil
	if err := cmp.Or(r.Validate(), f.Validate()); err != nil {
		return err
	}
	b, _ := s.box(r.Box) // Validate has checked it
	part := r
	for part.Rows = range slices.Chunk(r.Rows, storage.MaxPage) {
		_, err := call(ctx, s, "reserve", func(ctx context.Context) (struct{}, error) {
			return struct{}{}, inTx(ctx, func() error { return s.reserve(ctx, b, part, f) })
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func (s *Store) reserve(ctx context.Context, b *box, r storage.Reservation, f storage.Filter) error {
	f.IDs = r.IDs()
	rows, _, err := s.allowing(ctx, b, storage.Requeue, &f)
	if err != nil {
		return err
	}
	var updates []mongo.WriteModel
	for _, row := range rows {
		if !row.Final || row.Status != storage.Failed {
			continue
		}
		set := bson.M{
			"key": toText(r.Rows[slices.Index(f.IDs, row.ID)].Key), "owner": int64(0),
			"due": bson.NewDateTimeFromTime(r.Mark), "ordered": joined(row.Version, row.Group, row.Subscriber),
		}
		updates = append(updates, mongo.NewUpdateOneModel().SetFilter(bson.M{"_id": uuid(row.ID)}).SetUpdate(bson.M{"$set": set, "$unset": fields("expires")}))
	}
	if len(updates) > 0 {
		_, err = b.BulkWrite(ctx, updates)
	}
	return err
}

// EndReservation implements storage.Operator.
func (s *Store) EndReservation(ctx context.Context, r storage.Reservation, requeue []storage.ID) ([]storage.ID, error) {
	return call(ctx, s, "end a reservation", func(ctx context.Context) (requeued []storage.ID, err error) {
		if err := r.Validate(); err != nil {
			return nil, err
		}
		b, _ := s.box(r.Box) // Validate has checked it
		err = inTx(ctx, func() (err error) {
			requeued, err = s.endReservation(ctx, b, r, requeue)
			return err
		})
		return requeued, err
	})
}

func (s *Store) endReservation(ctx context.Context, b *box, r storage.Reservation, requeue []storage.ID) ([]storage.ID, error) {
	ids := r.IDs()
	docs, err := find[message](ctx, b.Collection, bson.M{"_id": inIDs(ids), "due": bson.NewDateTimeFromTime(r.Mark)}, byID().SetProjection(fields("_id")))
	if err != nil {
		return nil, err
	}
	again := storage.Filter{Box: r.Box}
	var restores []mongo.WriteModel
	for _, id := range idsOf(docs) {
		if slices.Contains(requeue, id) {
			again.IDs = append(again.IDs, id)
			continue
		}
		set := bson.M{"expires": bson.NewDateTimeFromTime(r.Rows[slices.Index(ids, id)].ExpiresAt), "owner": int64(0)}
		restores = append(restores, mongo.NewUpdateOneModel().SetFilter(bson.M{"_id": uuid(id)}).SetUpdate(bson.M{"$set": set, "$unset": fields("due", "ordered")}))
	}
	if len(restores) > 0 {
		if _, err := b.BulkWrite(ctx, restores); err != nil {
			return nil, err
		}
	}
	if len(again.IDs) == 0 {
		return nil, nil
	}
	return s.change(ctx, b, storage.Requeue, &again)
}

package mongodb

import (
	"context"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"

	"github.com/capbus/gocap/internal/bridge/sagabatch"
	"github.com/capbus/gocap/storage"
)

func (s *Store) sagaBatches(outer storage.SagaStore) sagabatch.Store {
	if outer != storage.SagaStore(s) {
		return nil
	}
	return sagaBatches{s}
}

type sagaBatches struct{ s *Store }

func (b sagaBatches) LockSaga(ctx context.Context, tx storage.Tx, key storage.SagaKey, _ sagabatch.IfLocked) ([]byte, error) {
	return b.s.LockSaga(ctx, tx, key)
}

// LockSagas cannot deadlock, because a write conflict fails at once.
func (b sagaBatches) LockSagas(ctx context.Context, tx storage.Tx, name string, ids []string, _ sagabatch.IfLocked) (map[string][]byte, error) {
	keys := mapped(ids, func(id string) sagaID { return sagaIDOf(storage.SagaKey{Name: name, ID: id}) })
	filter, contents := bson.M{"_id": bson.M{"$in": keys}}, make(map[string][]byte, len(ids))
	return contents, b.s.inSagaTx(ctx, "lock sagas", tx.Value(), func(ctx context.Context) error {
		if _, err := b.s.sagas.UpdateMany(ctx, filter, bson.M{"$set": bson.M{fieldMark: bson.NewObjectID()}}); err != nil {
			return err
		}
		found, err := find[saga](ctx, b.s.sagas, filter, byID())
		for _, doc := range found {
			contents[fromText(doc.ID.ID)] = doc.Content
		}
		return err
	})
}

func (b sagaBatches) UpdateSagas(ctx context.Context, tx storage.Tx, records []storage.SagaRecord) error {
	return b.s.inSagaTx(ctx, "update sagas", tx.Value(), func(ctx context.Context) error {
		updates := make([]mongo.WriteModel, len(records))
		for i, r := range records {
			doc, err := b.s.newSaga(ctx, r)
			if err != nil {
				return err
			}
			updates[i] = mongo.NewUpdateOneModel().SetFilter(bson.M{"_id": doc.ID}).SetUpdate(doc.update())
		}
		_, err := b.s.sagas.BulkWrite(ctx, updates)
		return err
	})
}

func (b sagaBatches) ReadDuplicate(ctx context.Context, tx any, key storage.SagaKey) (content []byte, err error) {
	err = b.s.inSagaTx(ctx, "read saga", tx, func(ctx context.Context) error {
		found, err := find[saga](ctx, b.s.sagas, bson.M{"_id": sagaIDOf(key)}, byID())
		if len(found) > 0 {
			content = found[0].Content
		}
		return err
	})
	return content, err
}

package mongodb

import (
	"context"
	"errors"
	"fmt"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/capbus/gocap/storage"
)

// saga is a document of the sagas collection.
type saga struct {
	ID         sagaID         `bson:"_id"`
	Run        string         `bson:"run"`
	Definition string         `bson:"definition"`
	Status     string         `bson:"status,omitempty"` // a marker has none, and is in no index but that of expiry
	Content    []byte         `bson:"content"`
	Due        *int64         `bson:"due,omitempty"` // microseconds since the Unix epoch, by the application's clock
	Expires    *bson.DateTime `bson:"expires,omitempty"`
}

type sagaID struct {
	Name string `bson:"name"`
	ID   string `bson:"id"`
}

func sagaIDOf(key storage.SagaKey) sagaID { return sagaID{toText(key.Name), toText(key.ID)} }

func (s *Store) newSaga(ctx context.Context, r storage.SagaRecord) (saga, error) {
	now, err := s.now(ctx)
	doc := saga{ID: sagaIDOf(r.SagaKey), Run: r.Run, Definition: r.Definition, Status: r.Status, Content: r.Content}
	if !r.Due.IsZero() {
		doc.Due = new(r.Due.UnixMicro())
	}
	if r.Keep != 0 {
		doc.Expires = new(after(now, r.Keep))
	}
	return doc, err
}

// MigrateSagas implements storage.SagaStore.
func (s *Store) MigrateSagas(ctx context.Context) error {
	return s.do(ctx, "migrate sagas", func(ctx context.Context) error { return s.migrate(ctx, s.sagaSchema()) })
}

// needSagas returns storage.ErrNoSagas if the collection is missing, which would read as empty.
func (s *Store) needSagas(ctx context.Context) error {
	if s.hasSagas.Load() {
		return nil
	}
	err := s.checkSchema(withoutSession(ctx), s.sagaSchema())
	if errors.Is(err, ErrSchema) {
		return fmt.Errorf("%w: %w", storage.ErrNoSagas, err)
	}
	s.hasSagas.Store(err == nil)
	return err
}

// inSagaTx runs f in a transaction that Bind accepts. Where a SQL database would wait for
// another transaction, the result is storage.ErrConflict.
func (s *Store) inSagaTx(ctx context.Context, operation string, tx any, f func(context.Context) error) error {
	w, err := s.bind(tx)
	if err == nil {
		err = s.needSagas(ctx)
	}
	if err == nil {
		err = w.run(ctx, f)
	}
	if err != nil {
		return fmt.Errorf("mongodb: %s: %w", operation, err)
	}
	return nil
}

// InsertSaga implements storage.SagaStore.
func (s *Store) InsertSaga(ctx context.Context, tx any, r storage.SagaRecord) (inserted bool, err error) {
	err = s.inSagaTx(ctx, "insert saga", tx, func(ctx context.Context) error {
		doc, err := s.newSaga(ctx, r)
		if err != nil {
			return err
		}
		result, err := s.sagas.UpdateByID(ctx, doc.ID, bson.M{"$setOnInsert": doc}, options.UpdateOne().SetUpsert(true))
		if err != nil {
			return err
		}
		if inserted = result.UpsertedCount > 0; !inserted {
			return s.awaitMajority(ctx)
		}
		return nil
	})
	return inserted, err
}

// LockSaga implements storage.SagaStore. It changes a field, because only a write takes a lock.
func (s *Store) LockSaga(ctx context.Context, tx storage.Tx, key storage.SagaKey) ([]byte, error) {
	var doc saga
	err := s.inSagaTx(ctx, "lock saga", tx.Value(), func(ctx context.Context) error {
		err := s.sagas.FindOneAndUpdate(ctx, bson.M{"_id": sagaIDOf(key)}, bson.M{"$set": bson.M{fieldMark: bson.NewObjectID()}}).Decode(&doc)
		if errors.Is(err, mongo.ErrNoDocuments) {
			return nil
		}
		return err
	})
	return doc.Content, err
}

// UpdateSaga implements storage.SagaStore.
func (s *Store) UpdateSaga(ctx context.Context, tx storage.Tx, r storage.SagaRecord) error {
	return s.inSagaTx(ctx, "update saga", tx.Value(), func(ctx context.Context) error {
		doc, err := s.newSaga(ctx, r)
		if err != nil {
			return err
		}
		_, err = s.sagas.UpdateByID(ctx, doc.ID, doc.update())
		return err
	})
}

// update sets the fields that UpdateSaga replaces.
func (doc saga) update() pipeline {
	set := bson.M{"status": "$$REMOVE", "content": doc.Content, "due": "$$REMOVE", "expires": "$$REMOVE"}
	if doc.Status != "" {
		set["status"] = bson.M{"$literal": doc.Status}
	}
	if doc.Due != nil {
		set["due"] = *doc.Due
	}
	if doc.Expires != nil {
		set["expires"] = *doc.Expires
	}
	return pipeline{{"$set": set}}
}

// readSagas is call for an operation on the sagas collection.
func readSagas[T any](ctx context.Context, s *Store, operation string, f func(context.Context) (T, error)) (T, error) {
	return call(ctx, s, operation, func(ctx context.Context) (zero T, err error) {
		if err := s.needSagas(ctx); err != nil {
			return zero, err
		}
		return f(ctx)
	})
}

// Sagas implements storage.SagaStore.
func (s *Store) Sagas(ctx context.Context, q storage.SagaQuery) ([][]byte, error) {
	return readSagas(ctx, s, "list sagas", func(ctx context.Context) ([][]byte, error) {
		if q.Limit < 1 {
			return nil, errLimit
		}
		filter, id := bson.M{}, sagaIDOf(q.SagaKey)
		for field, value := range map[string]string{"_id.name": id.Name, "_id.id": id.ID, "definition": q.Definition, "status": q.Status} {
			if value != "" {
				filter[field] = value
			}
		}
		opts := options.Find().SetSort(fields("-run")).SetProjection(fields("content")).SetLimit(int64(q.Limit))
		if !q.DueBy.IsZero() {
			filter["due"] = bson.M{"$lte": q.DueBy.UnixMicro()}
			opts.SetHint(indexSagaDue)
		}
		if q.Name != "" && q.ID != "" {
			filter["_id"] = id
			opts.SetHint(indexID)
		}
		if q.BeforeRun != "" {
			filter["run"] = bson.M{"$lt": q.BeforeRun}
		}
		found, err := find[saga](ctx, s.sagas, filter, opts)
		return mapped(found, func(doc *saga) []byte { return doc.Content }), err
	})
}

// SagaDefinitions implements storage.SagaStore.
func (s *Store) SagaDefinitions(ctx context.Context, name, status string) ([]string, error) {
	return readSagas(ctx, s, "list saga definitions", func(ctx context.Context) ([]string, error) {
		return distinct(ctx, s.sagas, "definition", bson.M{"status": status, "_id.name": toText(name)})
	})
}

// PurgeSagas implements storage.SagaStore.
func (s *Store) PurgeSagas(ctx context.Context, limit int) (int, error) {
	return readSagas(ctx, s, "purge sagas", func(ctx context.Context) (int, error) {
		return s.deleteExpired(ctx, s.sagas, limit)
	})
}

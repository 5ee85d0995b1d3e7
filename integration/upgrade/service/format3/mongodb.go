package format3

import (
	"context"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/mongodb"
)

// Effects is the collection that holds each service.Effect. The test creates it.
const Effects = "effects"

// OpenDatabase implements service.Features.
func (f *Features) OpenDatabase(c service.Config) (service.Database, error) {
	if c.Database != "mongodb" {
		return f.Features.OpenDatabase(c)
	}
	store, err := mongodb.Open(c.DSN, mongodb.Config{})
	if err != nil {
		return nil, err
	}
	return mongoDatabase{store}, nil
}

type mongoDatabase struct{ store *mongodb.Store }

func (d mongoDatabase) Storage() storage.Storage    { return d.store }
func (mongoDatabase) Migrate(context.Context) error { return nil }
func (d mongoDatabase) Close() error                { return d.store.Close() }

func (d mongoDatabase) Record(ctx context.Context, e service.Effect) error {
	// Like a SQL sequence, the counter is outside the transaction, so that handlers do not conflict.
	var counter struct{ N int64 }
	if err := d.store.Database().Collection("counters").FindOneAndUpdate(ctx, bson.M{"_id": Effects}, bson.M{"$inc": bson.M{"n": 1}},
		options.FindOneAndUpdate().SetUpsert(true).SetReturnDocument(options.After)).Decode(&counter); err != nil {
		return err
	}
	return mongodb.Handle(func(ctx context.Context, db *mongo.Database, e service.Effect) error {
		earlier, err := db.Collection(Effects).CountDocuments(ctx, bson.M{"name": e.Name}) // gocap has no tracker on MongoDB
		if err != nil {
			return err
		}
		e.ID = counter.N
		e.First = earlier == 0
		_, err = db.Collection(Effects).InsertOne(ctx, e)
		return err
	})(ctx, e)
}

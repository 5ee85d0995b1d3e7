package disturbances

import (
	"context"
	"testing"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/captest"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage/mongodb"
	"github.com/capbus/gocap/subscribe"
)

// needServerOf skips a scenario whose server is missing.
func needServerOf(t *testing.T, scenario string) {
	t.Helper()
	if scenario == "mongodb" {
		testenv.Full(t)
		testenv.MongoDB(t)
	}
}

// newMongoStore is that of docs/testing.md.
func newMongoStore(t *testing.T, client *mongo.Client) *mongodb.Store {
	t.Helper()
	db := client.Database("test_" + cap.NewID()[24:])
	t.Cleanup(func() { harness.Must(t, db.Drop(context.WithoutCancel(t.Context()))) })
	return mongodb.New(db, mongodb.Config{})
}

func mongoWrite(t *testing.T, correct bool) {
	t.Helper()
	store := newMongoStore(t, harness.MongoDatabase(t, harness.NewMongoDB(t)).Client())
	charges := store.Database().Collection("charges")
	save := func(ctx context.Context, order int) error {
		_, err := charges.InsertOne(ctx, bson.M{"order": order})
		return err
	}
	handler := either(correct, mongodb.Handle(func(ctx context.Context, _ *mongo.Database, order int) error { return save(ctx, order) }), save)
	bus := captest.NewWith(t, func(o *cap.Options) { o.Storage = store }, subscribe.To("order", handler))
	harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "order", 7))
	captest.RequireHandled(t, bus)
	n, err := charges.CountDocuments(t.Context(), bson.M{})
	harness.Must(t, err)
	equal(t, n, 1)
}

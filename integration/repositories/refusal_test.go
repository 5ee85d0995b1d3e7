package repositories

import (
	"context"
	"testing"

	"go.mongodb.org/mongo-driver/v2/mongo"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/idempotency"
	"github.com/capbus/gocap/idempotency/memtracker"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/storage/mongodb"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

func TestRefusalsOnMongoDB(t *testing.T) {
	t.Parallel()
	store := harness.OpenAnyStore(t, harness.MongoDB, harness.NewMongoDB(t), 8).(*mongodb.Store)
	var seen harness.Journal
	inTx := func(ctx context.Context, bus *cap.Bus, name string) error {
		return bus.InTx(ctx, func(context.Context, cap.Tx) error { return seen.Handle(ctx, name) })
	}
	handle := mongodb.Handle(func(ctx context.Context, _ *mongo.Database, topic string) error {
		seen.Add(topic)
		_ = inTx(ctx, cap.BusFromContext(ctx), "mistake")
		return inTx(cap.ContextWithTx(ctx, cap.NoTx), cap.BusFromContext(ctx), "intended")
	})
	tracked := subscribe.With(idempotency.Middleware(memtracker.New(memtracker.Config{}), idempotency.MessageID))
	bus := harness.StartBus(t, store, memqueue.New(memqueue.Config{}),
		harness.WithSubscriptions(harness.Subscribe("nested", handle), harness.Subscribe("tracked", handle, tracked)),
		func(o *cap.Options) {
			o.FailedThresholdCallback = func(_ context.Context, f cap.FailedInfo) { seen.Add("failed " + f.Message.Topic) }
		})
	for _, topic := range []string{"nested", "tracked"} {
		harness.Must(t, bus.Publish(t.Context(), cap.NoTx, topic, topic))
	}

	session, err := store.Database().Client().StartSession()
	harness.Must(t, err)
	defer session.EndSession(t.Context())
	ctx := mongo.NewSessionContext(t.Context(), session)
	harness.Must(t, inTx(ctx, bus, "session"))
	harness.Must(t, session.StartTransaction())
	if inTx(ctx, bus, "in the session's transaction") == nil {
		t.Error("InTx has not refused the session's transaction")
	}
	seen.Wait(t, 5)
	harness.SameElements(t, seen.Entries(), []string{"nested", "intended", "failed nested", "failed tracked", "session"})
}

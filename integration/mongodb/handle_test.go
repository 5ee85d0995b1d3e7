package mongodb

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage/mongodb"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

func add(ctx context.Context, db *mongo.Database, n int) error {
	if _, err := db.Collection("things").UpdateByID(ctx, "sum", bson.M{"$inc": bson.M{"n": n}}, options.UpdateOne().SetUpsert(true)); err != nil {
		return fmt.Errorf("add: %w", err)
	}
	return nil
}

func wantSum(t *testing.T, s *mongodb.Store, want int) {
	t.Helper()
	var sum struct{ N int }
	harness.Must(t, s.Database().Collection("things").FindOne(t.Context(), bson.M{}).Decode(&sum))
	if sum.N != want {
		t.Errorf("the sum is %d, want %d", sum.N, want)
	}
}

// All handlers write one document, which another transaction holds at first.
func TestConflictsCostNoAttempt(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	const each = 20
	var conflicts atomic.Int64
	counted := func(ctx context.Context, db *mongo.Database, n int) error {
		err := add(ctx, db, n)
		if err != nil {
			conflicts.Add(1)
		}
		return err
	}
	_, s := newDatabase(t)
	bus := start(t, s, unchanged,
		harness.Subscribe("single", mongodb.Handle(func(ctx context.Context, db *mongo.Database, _ string) error { return counted(ctx, db, 1) })),
		subscribe.ToBatch("batch", mongodb.Handle(func(ctx context.Context, db *mongo.Database, all []string) error { return counted(ctx, db, len(all)) })))
	rival := newSession(t, s)
	harness.Must(t, rival.StartTransaction())
	harness.Must(t, add(mongo.NewSessionContext(t.Context(), rival), s.Database(), 1000))
	harness.PublishRange(t, bus, "single", 0, each)
	harness.PublishRange(t, bus, "batch", 0, each)
	testwait.Eventually(t, "handlers conflict", func() bool { return conflicts.Load() >= 5 })
	harness.Must(t, rival.AbortTransaction(t.Context()))
	if n := awaitInbox(t, s, 2*each); n != 2*each {
		t.Errorf("%d messages have succeeded", n)
	}
	wantSum(t, s, 2*each)
}

func TestOnlyASuccessCommitsWritesAndPublishes(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	_, s := newDatabase(t)
	endings := map[string]func(ctx context.Context, db *mongo.Database) error{
		"success": func(context.Context, *mongo.Database) error { return nil },
		"error":   func(context.Context, *mongo.Database) error { return errors.New("declined") },
		"abort": func(ctx context.Context, db *mongo.Database) error {
			_ = mongo.SessionFromContext(ctx).AbortTransaction(ctx)
			_, _ = db.Collection("things").InsertOne(ctx, bson.M{})
			return nil
		},
		"ignored error": func(ctx context.Context, db *mongo.Database) error {
			_, _ = db.Collection("things").InsertOne(ctx, bson.M{"_id": "ignored error"})
			_, _ = db.Collection("things").InsertOne(ctx, bson.M{})
			return nil
		},
	}
	bus := start(t, s, unchanged, harness.Subscribe("done", forward(make(chan string, 10))),
		harness.Subscribe("t", mongodb.Handle(func(ctx context.Context, db *mongo.Database, name string) error {
			_, err := db.Collection("things").InsertOne(ctx, bson.M{"_id": name})
			bus := cap.BusFromContext(ctx)
			return errors.Join(err, bus.Publish(ctx, nil, "done", name), bus.Publish(ctx, ctx, "done", name), endings[name](ctx, db))
		})))
	for name := range endings {
		harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "t", name))
	}
	succeeded, things := awaitInbox(t, s, len(endings)+2), count(t, s.Database().Collection("things"), bson.M{})
	if published := count(t, s.Database().Collection("cap_published"), bson.M{"topic": "done"}); succeeded != 3 || things != 1 || published != 2 {
		t.Errorf("%d successes, %d writes and %d publishes", succeeded, things, published)
	}
}

func TestPlainHandlerBeginsItsTransactionLate(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	_, s := newDatabase(t)
	late := func(ctx context.Context, n int) error {
		tx, err := cap.TxFromContext(ctx)
		if err != nil {
			return err
		}
		return add(tx.(context.Context), s.Database(), n) //nolint:contextcheck // it derives from ctx
	}
	harness.Must(t, start(t, s, unchanged, harness.Subscribe("t", late)).Publish(t.Context(), cap.NoTx, "t", 7))
	awaitInbox(t, s, 1)
	wantSum(t, s, 7)

	serializable := harness.WithSubscriptions(harness.Subscribe("t", late, subscribe.Isolation(sql.LevelSerializable)))
	if err := harness.NewBus(t, s, memqueue.New(memqueue.Config{}), serializable).Start(t.Context()); err == nil || !strings.Contains(err.Error(), "Serializable") {
		t.Errorf("Start returned %v", err)
	}
}

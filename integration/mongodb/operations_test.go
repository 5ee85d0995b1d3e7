package mongodb

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/mongodb"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

func TestRedeliveryWithoutTheUniqueIndexHasNoSecondEffect(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	_, s := newDatabase(t)
	ctx, queue, inbox := t.Context(), memqueue.New(memqueue.Config{}), s.Database().Collection("cap_received")
	var refused atomic.Bool
	watched := faultstore.Wrap(s, faultstore.Hooks{Accept: func(ctx context.Context, m faultstore.Member, recs []*storage.Record) ([]*storage.Record, error) {
		fresh, err := m.Accept(ctx, recs...)
		if errors.Is(err, mongodb.ErrSchema) {
			refused.Store(true)
		}
		return fresh, err
	}})
	queue.Record(1)
	bus := harness.StartBus(t, watched, queue, harness.WithSubscriptions(harness.Subscribe("t", mongodb.Handle(add))))
	harness.Must(t, bus.Publish(ctx, cap.NoTx, "t", 1))
	awaitInbox(t, s, 1)

	harness.Must(t, inbox.Indexes().DropOne(ctx, "identity_v1"))
	queue.Inject(queue.Sent()[0])
	testwait.Eventually(t, "the delivery has reached the inbox", func() bool { return refused.Load() || count(t, inbox, bson.M{}) > 1 })
	harness.Must(t, s.Migrate(ctx))
	harness.Must(t, bus.Publish(ctx, cap.NoTx, "t", 10))
	awaitInbox(t, s, 2)
	wantSum(t, s, 11)
}

func TestPublishBeforeTheFirstStartIsNoRestore(t *testing.T) {
	t.Parallel()
	_, migrated := newDatabase(t)
	ctx := t.Context()
	harness.Must(t, migrated.Database().Drop(ctx))
	s := mongodb.New(migrated.Database(), mongodb.Config{})
	bus := harness.NewBus(t, s, memqueue.New(memqueue.Config{}), harness.WithSubscriptions(harness.Subscribe("t", mongodb.Handle(add))))
	harness.Must(t, bus.Publish(ctx, cap.NoTx, "t", 1, cap.WithKey("k")))
	harness.Start(t, bus)
	awaitInbox(t, s, 1)
	wantSum(t, s, 1)
}

// While an index build waits for an open transaction, the server refuses new ones on its collection.
func TestRedeliveryDuringARestoreStaysWithTheBroker(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	_, s := newDatabase(t)
	ctx, queue, inbox := t.Context(), memqueue.New(memqueue.Config{}), s.Database().Collection("cap_received")
	var refused atomic.Bool
	watched := faultstore.Wrap(s, faultstore.Hooks{Accept: func(ctx context.Context, m faultstore.Member, recs []*storage.Record) ([]*storage.Record, error) {
		fresh, err := m.Accept(ctx, recs...)
		refused.CompareAndSwap(false, errors.Is(err, mongodb.ErrSchema))
		return fresh, err
	}})
	queue.Record(1)
	bus := harness.StartBus(t, watched, queue, harness.WithSubscriptions(harness.Subscribe("t", mongodb.Handle(add))))
	harness.Must(t, bus.Publish(ctx, cap.NoTx, "t", 1))
	awaitInbox(t, s, 1)
	var indexes []bson.D
	cursor, err := inbox.Indexes().List(ctx)
	harness.Must(t, err)
	harness.Must(t, cursor.All(ctx, &indexes))
	backup, err := inbox.FindOne(ctx, bson.M{}).Raw()
	harness.Must(t, errors.Join(err, inbox.Drop(ctx)))

	queue.Inject(queue.Sent()[0])
	testwait.Eventually(t, "the delivery has reached the inbox", func() bool { return refused.Load() || count(t, inbox, bson.M{}) > 0 })
	_, err = inbox.InsertOne(ctx, backup)
	harness.Must(t, err)
	if err := s.Migrate(ctx); !errors.Is(err, mongodb.ErrSchema) {
		t.Fatalf("during the restore, Migrate returned %v", err)
	}
	harness.Must(t, s.Database().RunCommand(ctx, bson.D{{Key: "createIndexes", Value: inbox.Name()}, {Key: "indexes", Value: indexes}}).Err())
	harness.Must(t, bus.Publish(ctx, cap.NoTx, "t", 10))
	awaitInbox(t, s, 2)
	wantSum(t, s, 11)
}

func TestIndexBuildCostsNoAttempt(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	_, s := newDatabase(t)
	ctx, things, failed := t.Context(), s.Database().Collection("things"), make(chan error, 1)
	bus := start(t, s, unchanged, harness.Subscribe("t", mongodb.Handle(func(ctx context.Context, db *mongo.Database, n int) error {
		err := add(ctx, db, n)
		select {
		case failed <- err:
		default:
		}
		return err
	})))
	open := newSession(t, s)
	harness.Must(t, open.StartTransaction())
	_, err := things.InsertOne(mongo.NewSessionContext(ctx, open), bson.M{})
	harness.Must(t, err)
	built := make(chan error, 1)
	go func() {
		_, err := things.Indexes().CreateOne(ctx, mongo.IndexModel{Keys: bson.M{"n": 1}})
		built <- err
	}()
	published := 0
	testwait.Eventually(t, "the build stops a handler", func() bool {
		published++
		harness.Must(t, bus.Publish(ctx, cap.NoTx, "t", 1))
		return testwait.Receive(t, "a call", failed) != nil
	})
	harness.Must(t, open.AbortTransaction(ctx))
	harness.Must(t, testwait.Receive(t, "the index", built))
	if n := awaitInbox(t, s, published); n != published {
		t.Errorf("%d of %d messages have succeeded", n, published)
	}
	wantSum(t, s, published)
}

func TestHandlerThatOutlivesItsTransactionFails(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	s, err := mongodb.Open(harness.MongoURL(t, testenv.StartMongoDB(t).DSN, "shop"), mongodb.Config{})
	harness.Must(t, err)
	t.Cleanup(func() { harness.Must(t, s.Close()) })
	ctx, db := t.Context(), s.Database()
	harness.Must(t, errors.Join(s.Migrate(ctx), db.CreateCollection(ctx, "things")))
	publisher := harness.NewBus(t, s, nil)
	harness.Must(t, errors.Join(publisher.Publish(ctx, cap.NoTx, "t", true), publisher.Publish(ctx, cap.NoTx, "t", false)))
	harness.Must(t, db.Client().Database("admin").RunCommand(ctx, bson.D{{Key: "setParameter", Value: 1}, {Key: "transactionLifetimeLimitSeconds", Value: 1}}).Err())
	slow := mongodb.Handle(func(ctx context.Context, db *mongo.Database, report bool) error {
		_, err := db.Collection("things").InsertOne(ctx, bson.M{})
		for err == nil {
			time.Sleep(100 * time.Millisecond)
			err = db.Collection("things").FindOne(ctx, bson.M{}).Err()
		}
		if report {
			return err
		}
		return nil
	})
	bus := start(t, s, unchanged, harness.Subscribe("t", slow, subscribe.Timeout(time.Hour)))
	if notes := bus.Health(ctx).Notes; !slices.ContainsFunc(notes, func(note string) bool { return strings.Contains(note, "limit=1s") }) {
		t.Errorf("the notes are %q", notes)
	}
	awaitInbox(t, s, 2)
	explained := count(t, db.Collection("cap_received"), bson.M{"retries": 1, "error": bson.Regex{Pattern: "transactionLifetimeLimitSeconds"}})
	if written := count(t, db.Collection("things"), bson.M{}); explained != 2 || written != 0 {
		t.Errorf("%d failures name the limit, and %d writes were kept", explained, written)
	}
}

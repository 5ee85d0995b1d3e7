package mongodb

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"
	"go.uber.org/fx"
	"go.uber.org/fx/fxtest"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/mongodb"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

func newSession(t *testing.T, s *mongodb.Store) *mongo.Session {
	t.Helper()
	sess, err := s.Database().Client().StartSession()
	harness.Must(t, err)
	t.Cleanup(func() { sess.EndSession(t.Context()) })
	return sess
}

func withoutPolls(o *cap.Options) { o.PollInterval, o.FallbackWindow = time.Hour, 10*time.Hour }

// No poll runs during the test, so each message must leave because of its commit.
func TestMessagesLeaveAfterTheCommit(t *testing.T) {
	t.Parallel()
	ctx, got := t.Context(), make(chan string, 10)
	_, s := newDatabase(t)
	bus := start(t, s, withoutPolls, harness.Subscribe("t", forward(got)))
	sess, things := newSession(t, s), s.Database().Collection("things")
	want := func(msg string, err error) {
		t.Helper()
		harness.Must(t, err)
		if first := testwait.Receive(t, msg, got); first != msg {
			t.Fatalf("received %q, want %q", first, msg)
		}
	}
	want("no transaction", bus.Publish(ctx, cap.NoTx, "t", "no transaction"))
	want("InTx", bus.InTx(ctx, func(ctx context.Context, tx cap.Tx) error { return bus.Publish(ctx, tx, "t", "InTx") }))

	harness.Must(t, sess.StartTransaction())
	harness.Must(t, bus.Publish(ctx, sess, "t", "aborted"))
	harness.Must(t, sess.AbortTransaction(ctx))
	if err := bus.Publish(ctx, sess, "t", "after the abort"); !errors.Is(err, storage.ErrNoTx) {
		t.Errorf("publish after the abort: %v", err)
	}
	harness.Must(t, sess.StartTransaction())
	harness.Must(t, bus.Publish(ctx, sess, "t", "session", cap.WithKey("k")))
	want("session", sess.CommitTransaction(ctx))

	// The second transaction of a key is still open when the message of the first has left.
	second := newSession(t, s)
	harness.Must(t, errors.Join(sess.StartTransaction(), second.StartTransaction()))
	harness.Must(t, errors.Join(bus.Publish(ctx, sess, "t", "first", cap.WithKey("k")), bus.Publish(ctx, second, "t", "second", cap.WithKey("k"))))
	want("first", sess.CommitTransaction(ctx))
	awaitInbox(t, s, 4)
	want("second", second.CommitTransaction(ctx))

	// The first call conflicts in a statement of the application, and the second in Publish.
	calls, id, rival := 0, cap.NewID(), newSession(t, s)
	_, err := sess.WithTransaction(ctx, func(ctx context.Context) (any, error) {
		if calls++; calls <= 2 {
			harness.Must(t, rival.StartTransaction())
			defer func() { harness.Must(t, rival.AbortTransaction(ctx)) }()
			if calls == 1 {
				_, err := things.InsertOne(mongo.NewSessionContext(ctx, rival), bson.M{"_id": 1})
				harness.Must(t, err)
			} else {
				harness.Must(t, bus.Publish(ctx, rival, "t", "rival", cap.WithID(id)))
			}
		}
		if err := bus.Publish(ctx, ctx, "t", "repeated", cap.WithID(id)); err != nil {
			return nil, err
		}
		return things.InsertOne(ctx, bson.M{"_id": 1})
	})
	want("repeated", err)
	if n := count(t, s.Database().Collection("cap_published"), bson.M{}); calls != 3 || n != 6 {
		t.Errorf("%d messages after %d calls", n, calls)
	}
}

func TestWritesWithTheContextOfInTxAreInItsTransaction(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	_, s := newDatabase(t)
	harness.Must(t, s.Migrate(t.Context()))
	bus := harness.NewBus(t, s, nil)
	for _, result := range []error{errors.New("declined"), nil} {
		err := bus.InTx(t.Context(), func(ctx context.Context, _ cap.Tx) error {
			harness.Must(t, add(ctx, s.Database(), 1))
			return errors.Join(bus.Publish(ctx, nil, "t", 1), bus.Publish(ctx, ctx, "t", 2), result)
		})
		if !errors.Is(err, result) {
			t.Errorf("got %v, want %v", err, result)
		}
	}
	wantSum(t, s, 1)
	if n := count(t, s.Database().Collection("cap_published"), bson.M{}); n != 2 {
		t.Errorf("%d messages were stored", n)
	}
}

// The publisher does not run, so the bus knows no more of the message than after a long transaction.
func TestWakeSendsWhatTheBusNoLongerLooksFor(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	_, s := newDatabase(t)
	got := make(chan int, 1)
	bus := start(t, s, withoutPolls, harness.Subscribe("t", forward(got)))
	for n, opts := range [][]cap.PublishOption{nil, {cap.WithKey("k")}} {
		harness.Must(t, harness.NewBus(t, s, nil).Publish(t.Context(), cap.NoTx, "t", n, opts...))
		bus.Wake()
		testwait.Receive(t, "the message", got)
	}
}

func TestConcurrentPublishesOfOneIDAreDuplicates(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	_, s := newDatabase(t)
	bus, id, errs := start(t, s, unchanged, harness.Subscribe("t", forward(make(chan int, 1)))), cap.NewID(), make([]error, 8)
	var wg sync.WaitGroup
	for i := range errs {
		wg.Go(func() { errs[i] = bus.Publish(t.Context(), cap.NoTx, "t", i, cap.WithID(id)) })
	}
	wg.Wait()
	if rest := slices.DeleteFunc(errs, func(err error) bool { return errors.Is(err, storage.ErrDuplicate) }); len(rest) != 1 || rest[0] != nil {
		t.Errorf("beside the duplicates: %v", rest)
	}
}

func TestLargestBodyArrivesWhole(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	_, s := newDatabase(t)
	body, got := make([]byte, 16<<20), make(chan []byte, 1)
	_, _ = rand.Read(body)
	bus := start(t, s, func(o *cap.Options) { o.Codec = transport.Bytes }, harness.Subscribe("t", forward(got)))
	_, err := newSession(t, s).WithTransaction(t.Context(), func(ctx context.Context) (any, error) { return nil, bus.Publish(ctx, ctx, "t", body) })
	harness.Must(t, err)
	if !bytes.Equal(testwait.Receive(t, "the message", got), body) {
		t.Error("the body has changed")
	}
}

// The application's client has defaults that would break the store's documents or guarantees.
func TestFx(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	url, s := newDatabase(t)
	client, err := mongo.Connect(options.Client().ApplyURI(url + "&w=0&readPreference=secondary").
		SetBSONOptions(&options.BSONOptions{OmitEmpty: true, DefaultDocumentM: true, IntMinSize: true}))
	harness.Must(t, err)
	defer func() { harness.Must(t, client.Disconnect(t.Context())) }()
	for _, provide := range []fx.Option{
		cap.ProvideStorage(mongodb.Open, url, mongodb.Config{}),
		fx.Options(fx.Supply(client.Database(s.Database().Name())), cap.ProvideStorage(mongodb.New, mongodb.Config{CollectionPrefix: "own_"})),
	} {
		var bus *cap.Bus
		got := make(chan int, 1)
		app := fxtest.New(t, fx.NopLogger, provide, cap.ProvideTransport(memqueue.New, memqueue.Config{}), fx.Provide(cap.Module), fx.Populate(&bus),
			fx.Supply(cap.Options{Registry: &subscribe.Registry{}, Subscriptions: []subscribe.Subscription{harness.Subscribe("t", forward(got))}}))
		harness.Must(t, app.Start(t.Context()))
		harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "t", 1))
		testwait.Receive(t, "the message", got)
		harness.Stopped(t, app.Stop(t.Context()))
	}
	harness.Must(t, client.Ping(t.Context(), nil)) // it is still the application's
}

package repositories

import (
	"context"
	"errors"
	"testing"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/capshard"
	"github.com/capbus/gocap/idempotency"
	"github.com/capbus/gocap/idempotency/gormtracker"
	"github.com/capbus/gocap/idempotency/memtracker"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/saga"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/mongodb"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

// save is a handler whose first attempt fails after its write, if n is odd.
func (s *site) save(ctx context.Context, n int) error {
	create := func(ctx context.Context) error { return s.gorm.WithContext(ctx).Create(&item{n}).Error }
	if n%2 == 1 {
		create = failingOnce(create)
	}
	return create(ctx)
}

func (s *site) publish(tenant, topic string, numbers ...int) {
	var msgs []cap.Outgoing
	for _, n := range numbers {
		msgs = append(msgs, cap.Outgoing{Topic: topic, Msg: n})
	}
	harness.Must(s.T, s.bus.PublishMany(cap.ContextWithTenant(s.Context(), tenant), cap.NoTx, msgs...))
}

func TestWithOtherFeatures(t *testing.T) {
	t.Parallel()
	eachSite(t, func(s *site) {
		joining := gormtracker.New(s.gorm, gormtracker.Config{Tx: cap.TxFromContext})
		harness.Must(s.T, joining.Migrate(s.Context()))
		tracked := func(tracker idempotency.Tracker) subscribe.Option {
			return subscribe.With(idempotency.Middleware(tracker, idempotency.MessageID))
		}
		batch := func(ctx context.Context, numbers []int) (err error) {
			for i, n := range numbers {
				err = errors.Join(err, insert(ctx, s.sql, n))
				if n == 3 && subscribe.BatchFromContext(ctx)[i].Attempt == 1 {
					return errPlanned
				}
			}
			return err
		}
		order := saga.Definition[int]{Name: "order", Steps: []saga.Step[int]{
			{Name: "saved", Action: saga.Send("step", func(int) int { return 1 }), Compensate: saga.Send("step", func(int) int { return 3 })},
			{Name: "refused", Action: saga.Send("refuse", func(int) int { return 2 })},
		}}
		twice := subscribe.FailedRetryCount(2)
		s.start(
			harness.Subscribe("shared", s.save, subscribe.SharedTx(4), twice),
			harness.Subscribe("tracked", s.save, subscribe.SharedTx(4), tracked(joining), twice),
			subscribe.ToBatch("batch", batch, subscribe.Batch(4, time.Millisecond), tracked(joining), twice),
			subscribe.ToBatch("outside", batch, subscribe.Batch(4, time.Millisecond), tracked(memtracker.New(memtracker.Config{})), twice),
			order.Coordinator(), saga.Participant("step", s.save),
			saga.Participant("refuse", func(ctx context.Context, n int) error { return errors.Join(s.save(ctx, n), saga.Refuse("no")) }),
		)
		for _, topic := range []string{"shared", "tracked", "batch"} {
			s.publish("a", topic, 2, 4, 1, 3)
			s.publish("b", topic, 6, 5, 7, 8)
			s.expect(topic, "", upTo(8)...)
		}
		_, err := order.Start(s.Context(), s.bus, cap.NoTx, "1", 0)
		harness.Must(s.T, err)
		s.expect("saga", "", 1, 3)

		s.publish("", "outside", 1, 2)
		s.expect("batch behind a tracker without Config.Tx", "Config.Tx")
		one := func(ctx context.Context) error { return insert(ctx, s.sql, 1) }
		memory := memtracker.New(memtracker.Config{})
		for _, tracker := range []idempotency.Tracker{memory, gormtracker.New(s.store.DB(), gormtracker.Config{})} {
			s.fails("Once without Config.Tx", "Config.Tx", func(ctx context.Context) error { return tracker.Once(ctx, "k", one) })
		}
		s.commits("Once with NoTx", func(ctx context.Context) error { return memory.Once(cap.ContextWithTx(ctx, cap.NoTx), "k", one) }, 1)
		s.boundaries()
	})
}

// boundaries tests the transactions that a statement may and may not join.
func (s *site) boundaries() {
	ended := make(chan context.Context, 2)
	keep := func(ctx context.Context) error {
		ended <- context.WithoutCancel(ctx)
		return nil
	}
	s.handle("run", keep)
	s.expect("no statement", "")
	s.refused("after the attempt", insert(<-ended, s.sql, 1), "NoTx")
	harness.Must(s.T, s.bus.InTx(s.Context(), func(ctx context.Context, _ cap.Tx) error { return keep(ctx) }))
	s.refused("after InTx", insert(<-ended, s.sql, 1), "NoTx")

	other := newSite(s.T, s.kind)
	s.fails("another database", "NoTx", func(ctx context.Context) error { return insert(ctx, other.sql, 1) })

	sibling := gormstore.New(s.store.DB(), gormstore.Config{TablePrefix: "sibling_", AllowLoss: s.is("sqlite")})
	defer func() { harness.Must(s.T, sibling.Close()) }()
	siblingBus := harness.NewBus(s.T, sibling, memqueue.New(memqueue.Config{}))
	s.commits("another store on the pool", func(ctx context.Context) error {
		return errors.Join(insert(ctx, sibling.ContextSQLDB(), 1),
			siblingBus.JoinTx(ctx, func(ctx context.Context, _ cap.Tx) error { return insert(ctx, s.sql, 2) }))
	}, 1, 2)
}

func TestEachShardHasItsOwnHandle(t *testing.T) {
	t.Parallel()
	sites := map[string]*site{"eu": newSite(t, "postgres"), "us": newSite(t, "postgres")}
	home := harness.NewStore(t, "sqlite")
	shards, err := capshard.New(capshard.Config{
		Options: harness.Options(home, memqueue.New(memqueue.Config{}), harness.WithSubscriptions(
			harness.Subscribe("own", func(ctx context.Context, n int) error { return sites[capshard.NameFromContext(ctx)].save(ctx, n) }),
			harness.Subscribe("eu", sites["eu"].save, subscribe.FailedRetryCount(1)),
		), func(o *cap.Options) { o.TenantHeader = "tenant" }),
		Shards:        map[string]storage.Storage{"eu": sites["eu"].store, "us": sites["us"].store},
		ShardOfTenant: func(_ context.Context, tenant string) (string, error) { return tenant, nil },
	})
	harness.Must(t, err)
	harness.Must(t, shards.Start(t.Context()))
	defer func() { harness.Stopped(t, shards.Stop(t.Context())) }()
	sender := &site{T: t, bus: shards.Home()}
	sender.publish("eu", "own", 1)
	sender.publish("us", "own", 3)
	sender.publish("us", "eu", 4)
	harness.WaitIdle(t, home.DB())
	sites["us"].expect("us", "NoTx", 3)
	sites["eu"].expect("eu", "", 1)
}

func TestMongoDBRepository(t *testing.T) {
	t.Parallel()
	store := harness.OpenAnyStore(t, harness.MongoDB, harness.NewMongoDB(t), 8).(*mongodb.Store)
	harness.Must(t, store.Database().CreateCollection(t.Context(), "items"))
	items := store.Database().Collection("items")
	save := func(ctx context.Context) error {
		_, err := items.InsertOne(ctx, item{1})
		return err
	}
	failures := make(chan string, 8)
	bus := harness.StartBus(t, store, memqueue.New(memqueue.Config{}), harness.WithSubscriptions(
		harness.Subscribe("saves", mongodb.Handle(func(ctx context.Context, _ *mongo.Database, _ int) error { return failingOnce(save)(ctx) })),
		harness.Subscribe("commits", mongodb.Handle(func(ctx context.Context, _ *mongo.Database, _ int) error {
			return errors.Join(save(ctx), mongo.SessionFromContext(ctx).CommitTransaction(ctx))
		})),
	), func(o *cap.Options) {
		o.FailedThresholdCallback = func(_ context.Context, info cap.FailedInfo) { failures <- info.LastError }
	})
	for i, topic := range []string{"saves", "commits"} {
		harness.Must(t, bus.Publish(t.Context(), cap.NoTx, topic, 0))
		harness.WaitStoreIdle(t, store)
		if n, err := items.CountDocuments(t.Context(), bson.D{}); int(n) != i+1 {
			t.Errorf("%s: %d items (%v), want %d", topic, n, err, i+1)
		}
	}
	(&site{T: t}).refused("commit", errors.New(testwait.Receive(t, "the failure", failures)), "ended the inbox transaction itself")
}

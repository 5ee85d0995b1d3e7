package compare

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"runtime"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	mongooptions "go.mongodb.org/mongo-driver/v2/mongo/options"
	"go.mongodb.org/mongo-driver/v2/mongo/readconcern"
	"go.mongodb.org/mongo-driver/v2/mongo/writeconcern"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/mongodb"
	"github.com/capbus/gocap/subscribe"
)

// The stages on MongoDB are those on PostgreSQL. Both sides use gocap's collections and
// indexes, and read and write with majority.

const (
	mongoOutbox = "cap_published"
	mongoInbox  = "cap_received"
)

func publishMongoDB(o options) []scenario {
	type add = func(ctx context.Context) error
	writing := func(name string, message func(s *site, store *mongodb.Store) (add, error)) variant {
		return of(name, func(ctx context.Context, s *site) (func(context.Context) error, error) {
			store, err := s.mongoStore(ctx)
			if err != nil {
				return nil, err
			}
			f, err := message(s, store)
			return func(ctx context.Context) error { return mongoBusiness(ctx, store.Database(), f) }, err
		})
	}
	return publishing(o, "driver", "mongodb", []int{1, 8, 32}, func(int) []variant {
		return []variant{
			writing(raw, func(s *site, store *mongodb.Store) (add, error) {
				body, outbox := s.body(), store.Database().Collection(mongoOutbox)
				return func(ctx context.Context) error {
					_, err := outbox.InsertOne(ctx, outboxDocument(body, 0))
					return err
				}, nil
			}),
			writing("gocap", func(s *site, store *mongodb.Store) (add, error) {
				bus, err := cap.New(busOptions(store, nil))
				body := json.RawMessage(s.body())
				return func(ctx context.Context) error { return bus.Publish(ctx, ctx, topic, body) }, err
			}),
		}
	})
}

// mongoBusiness is the transaction: an order and a message.
func mongoBusiness(ctx context.Context, db *mongo.Database, message func(context.Context) error) error {
	session, err := db.Client().StartSession()
	if err != nil {
		return err
	}
	defer session.EndSession(ctx)
	_, err = session.WithTransaction(ctx, func(ctx context.Context) (any, error) {
		if _, err := db.Collection("orders").InsertOne(ctx, order{Customer: "somebody", Amount: 42}); err != nil {
			return nil, err
		}
		return nil, message(ctx)
	})
	return err
}

func relayMongoDB(o options) []scenario {
	n := 20_000
	return []scenario{{stage: "relay", storage: "mongodb", transport: "rabbitmq " + o.queue, workers: 1, variants: []variant{
		{raw, n, mongoRelay(rawMongoRelay)},
		{"gocap, own rows", n, mongoRelay(ourMongoRelayOwn)},
		{"gocap, unowned rows", n, mongoRelay(ourMongoRelayUnowned)},
	}}}
}

// mongoWork prepares a variant, and returns its measured part.
type mongoWork func(ctx context.Context, s *site, store *mongodb.Store) (func(context.Context) error, error)

// onMongoDB measures work, and checks that all messages in the collection have succeeded.
func onMongoDB(collection string, prepare mongoWork) setup {
	return func(ctx context.Context, s *site) (func(context.Context) (measure, error), error) {
		store, err := s.mongoStore(ctx)
		if err != nil {
			return nil, err
		}
		if err := s.groupDeclared(ctx); err != nil {
			return nil, err
		}
		work, err := prepare(ctx, s, store)
		if err != nil {
			return nil, err
		}
		db := store.Database()
		// The checkpoint leaves no work of the filling to the measured run.
		err = db.Client().Database("admin").RunCommand(ctx, bson.M{"fsync": 1}).Err()
		return func(ctx context.Context) (measure, error) {
			m, err := timed(s.messages, func() error { return work(ctx) })
			if err != nil {
				return m, err
			}
			n, err := db.Collection(collection).CountDocuments(ctx, bson.M{"status": storage.Succeeded})
			if err == nil && int(n) != s.messages {
				err = fmt.Errorf("%d documents have succeeded, want %d", n, s.messages)
			}
			return m, err
		}, err
	}
}

// mongoRelay also checks that the queue has each message once.
func mongoRelay(prepare mongoWork) setup {
	return func(ctx context.Context, s *site) (func(context.Context) (measure, error), error) {
		run, err := onMongoDB(mongoOutbox, prepare)(ctx, s)
		return func(ctx context.Context) (measure, error) {
			m, err := run(ctx)
			return m, errors.Join(err, inQueue(s, s.groupQueue()))
		}, err
	}
}

// ourMongoRelayOwn is as relayOwn. The first message tells the bus's number.
func ourMongoRelayOwn(ctx context.Context, s *site, store *mongodb.Store) (func(context.Context) error, error) {
	g, t := gate{s.rabbit(), make(chan struct{})}, newTally(s.messages)
	bus, err := s.start(ctx, settledCounts(busOptions(store, g), t))
	if err != nil {
		return nil, err
	}
	if err := bus.Publish(ctx, cap.NoTx, topic, json.RawMessage(s.body())); err != nil {
		return nil, err
	}
	var first struct{ Owner int64 }
	if err := store.Database().Collection(mongoOutbox).FindOne(ctx, bson.D{}).Decode(&first); err != nil {
		return nil, err
	}
	return func(ctx context.Context) error {
		bus.Wake()
		close(g.open)
		return t.wait(ctx)
	}, s.fillMongoOutbox(ctx, store.Database(), s.messages-1, first.Owner)
}

func ourMongoRelayUnowned(ctx context.Context, s *site, store *mongodb.Store) (func(context.Context) error, error) {
	return func(ctx context.Context) error {
		return s.runUntilSettled(ctx, busOptions(store, s.rabbit()))
	}, s.fillMongoOutbox(ctx, store.Database(), s.messages, 0)
}

func consumeMongoDB(o options) []scenario {
	n := 20_000
	from := func(work func(ctx context.Context, s *site, store *mongodb.Store) error) setup {
		return onMongoDB(mongoInbox, func(ctx context.Context, s *site, store *mongodb.Store) (func(context.Context) error, error) {
			return func(ctx context.Context) error { return work(ctx, s, store) }, s.fillQueue(ctx, s.groupQueue(), ourHeaders)
		})
	}
	return []scenario{{stage: "consume", storage: "mongodb", transport: "rabbitmq " + o.queue, workers: runtime.NumCPU(), variants: []variant{
		{raw, n, from(rawMongoConsume)},
		{"gocap", n, from(func(ctx context.Context, s *site, store *mongodb.Store) error {
			o := busOptions(store, s.rabbit(), subscribe.To(topic, nothing))
			o.DefaultGroupName = s.group()
			return s.runUntilSettled(ctx, o)
		})},
	}}}
}

// runUntilSettled starts a bus, and waits until all messages of the site have succeeded.
func (s *site) runUntilSettled(ctx context.Context, o cap.Options) error {
	t := newTally(s.messages)
	if _, err := s.start(ctx, settledCounts(o, t)); err != nil {
		return err
	}
	return t.wait(ctx)
}

// mongoStore opens ours in a database of its own, with its collections.
func (s *site) mongoStore(ctx context.Context) (*mongodb.Store, error) {
	client, err := mongo.Connect(mongooptions.Client().ApplyURI(s.o.mongodb).SetWriteConcern(writeconcern.Majority()).SetReadConcern(readconcern.Majority()))
	if err != nil {
		return nil, err
	}
	db := client.Database(s.name)
	store := mongodb.New(db, mongodb.Config{})
	s.later(func(ctx context.Context) error {
		return errors.Join(store.Close(), db.Drop(ctx), client.Disconnect(ctx))
	})
	return store, errors.Join(store.Migrate(ctx), db.CreateCollection(ctx, "orders"))
}

// fillMongoOutbox is as fillOutbox.
func (s *site) fillMongoOutbox(ctx context.Context, db *mongo.Database, n int, owner int64) error {
	docs := make([]document, n)
	for i := range docs {
		docs[i] = outboxDocument(s.body(), owner)
	}
	_, err := db.Collection(mongoOutbox).InsertMany(ctx, docs)
	return err
}

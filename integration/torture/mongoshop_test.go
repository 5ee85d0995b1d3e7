package torture

import (
	"cmp"
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"
	"go.mongodb.org/mongo-driver/v2/mongo/readconcern"
	"go.mongodb.org/mongo-driver/v2/mongo/writeconcern"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/mongodb"
)

// shortTransactions shortens the time for which the transaction of a killed process keeps its
// documents locked.
const shortTransactions = "transactionLifetimeLimitSeconds=15"

func mongoDatabase() database {
	hosts := func(addr string) []string { return options.Client().ApplyURI(addr).Hosts }
	return database{
		name: "mongodb",
		set: func(tb testing.TB) *testenv.ReplicaSet {
			tb.Helper()
			return testenv.StartMongoDBReplicaSet(tb, shortTransactions)
		},
		place: func(_ testing.TB, server string) string { return server },
		hosts: hosts,
		open: func(addr string, via []string) (shop, error) {
			opts := options.Client().ApplyURI(addr).SetWriteConcern(writeconcern.Majority()).SetReadConcern(readconcern.Majority())
			if via != nil {
				opts.SetDialer(memberProxies{hosts(addr), via})
			}
			client, err := mongo.Connect(opts)
			if err != nil {
				return nil, err
			}
			db := client.Database("shop")
			return &mongoShop{db: db, store: mongodb.New(db, mongodb.Config{})}, nil
		},
	}
}

// memberProxies dials a proxy instead of each member. Other addresses in the URL would not do,
// because the driver asks the members for theirs.
type memberProxies struct{ hosts, via []string }

func (d memberProxies) DialContext(ctx context.Context, network, host string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, network, d.via[slices.Index(d.hosts, host)])
}

// mongoShop is a shop on a replica set.
type mongoShop struct {
	db    *mongo.Database
	store *mongodb.Store
	audit mongoAudit
}

func (s *mongoShop) storage() storage.Storage { return s.store }

func (s *mongoShop) close() error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	err := s.store.Close()
	_ = s.db.Client().Disconnect(ctx) // after a fault, the sessions cannot be ended
	return err
}

func (s *mongoShop) prepare(ctx context.Context) error {
	err := s.store.Migrate(ctx)
	for _, name := range []string{"placed", "effects", "tries", "turns"} {
		err = errors.Join(err, s.db.CreateCollection(ctx, name))
	}
	return errors.Join(err, s.audit.start(ctx, s.db))
}

// insert adds a document with the database's time in "at", and a number in "seq". Fields have
// the lower-case names of those in facts.
func (s *mongoShop) insert(ctx context.Context, collection string, fields bson.M) error {
	_, err := s.db.Collection(collection).UpdateByID(ctx, bson.NewObjectID(),
		bson.M{"$set": fields, "$currentDate": bson.M{"at": true, "seq": bson.M{"$type": "timestamp"}}}, options.UpdateOne().SetUpsert(true))
	return err
}

// place uses WithTransaction, which repeats the callback after a conflict or an election.
func (s *mongoShop) place(ctx context.Context, o order, publish func(context.Context, any, message) error) error {
	session, err := s.db.Client().StartSession()
	if err != nil {
		return err
	}
	defer session.EndSession(ctx)
	return withBoundedTransaction(ctx, session, func(ctx context.Context) error {
		if o.Key != "" { // whoever has written the document is alone with the key
			var turn struct{ N int }
			err := s.db.Collection("turns").FindOneAndUpdate(ctx, bson.M{"_id": o.Key}, bson.M{"$inc": bson.M{"n": 1}},
				options.FindOneAndUpdate().SetUpsert(true).SetReturnDocument(options.After)).Decode(&turn)
			if err != nil {
				return err
			}
			o.N = turn.N
		}
		fields := bson.M{"id": o.ID, "topic": o.topic, "k": o.Key, "n": o.N, "fails": o.Fails, "delay": o.delay.Microseconds()}
		if !o.dueAt.IsZero() {
			fields["due"] = o.dueAt.UnixMicro()
		}
		err := s.insert(ctx, "placed", fields)
		if err == nil {
			err = publish(ctx, ctx, o.message)
		}
		if err == nil && o.cut { // a publish after the abort must not be stored on its own
			err = errors.Join(errChanged, session.AbortTransaction(ctx), publish(ctx, ctx, o.message))
		}
		return err
	})
}

// withBoundedTransaction ends the transaction inside the callback. WithTransaction would do so without a deadline,
// and never return from a connection that stays silent. A timeout on the client would also bound the bus's calls.
func withBoundedTransaction(ctx context.Context, session *mongo.Session, f func(context.Context) error) error {
	_, err := session.WithTransaction(ctx, func(ctx context.Context) (any, error) {
		err := cmp.Or(f(ctx), ctx.Err())
		ending, cancel := context.WithTimeout(context.WithoutCancel(ctx), 15*time.Second)
		defer cancel()
		if err == nil {
			err = session.CommitTransaction(ending)
		}
		if err != nil {
			_ = session.AbortTransaction(ending) // it may have ended already
		}
		return nil, err
	})
	return err
}

func (s *mongoShop) handle(ctx context.Context, handler func(context.Context, effectWriter) error) error {
	return mongodb.Handle(func(ctx context.Context, _ *mongo.Database, _ struct{}) error {
		return handler(ctx, func(topic string, m message) error {
			return s.insert(ctx, "effects", bson.M{"id": m.ID, "topic": topic, "k": m.Key, "n": m.N})
		})
	})(ctx, struct{}{})
}

func (s *mongoShop) addTry(ctx context.Context, topic, id string, attempt int) error {
	return s.insert(ctx, "tries", bson.M{"id": id, "topic": topic, "attempt": attempt})
}

func (s *mongoShop) gather(ctx context.Context) (f facts, err error) {
	read := func(to any, collection string, fields bson.M) {
		var cursor *mongo.Cursor
		if err == nil {
			cursor, err = s.db.Collection(collection).Aggregate(ctx, bson.A{bson.M{"$sort": bson.M{"seq": 1}}, bson.M{"$set": fields}})
		}
		if err == nil {
			err = cursor.All(ctx, to)
		}
	}
	micros := func(date any) bson.M { return bson.M{"$multiply": bson.A{bson.M{"$toLong": date}, 1000}} }
	// What came last is read first, so that nothing is a phantom.
	read(&f.Effects, "effects", bson.M{"at": micros("$at")})
	read(&f.Tries, "tries", bson.M{"at": micros("$at")})
	for _, box := range []string{"received", "published"} {
		var docs []struct {
			Topic, Group, Error        string
			Body                       []byte
			Status, Retries, Takeovers int
			Due, Expires               time.Time
			Kept                       int64
		}
		read(&docs, "cap_"+box, bson.M{"kept": micros(bson.M{"$subtract": bson.A{"$expires", "$added"}})})
		for _, d := range docs {
			f.Rows = append(f.Rows, row{
				Box: box, Topic: d.Topic, Group: withoutVersion(d.Group), ID: idIn(d.Body), Error: d.Error, Status: statusOf(d.Status),
				Retries: d.Retries, Takeovers: d.Takeovers, Final: !d.Expires.IsZero(), Due: !d.Due.IsZero(), Kept: d.Kept,
			})
		}
	}
	read(&f.Placed, "placed", bson.M{"due": bson.M{"$ifNull": bson.A{"$due", bson.M{"$add": bson.A{micros("$at"), "$delay"}}}}})
	if err == nil {
		f.Violations, err = s.audit.violations(ctx, s.db)
	}
	return f, err
}

func (s *mongoShop) dump(ctx context.Context, dir string) error {
	for _, name := range []string{"placed", "effects", "tries", "turns", "cap_published", "cap_received", "cap_instances"} {
		cursor, err := s.db.Collection(name).Find(ctx, bson.D{})
		if err != nil {
			return err
		}
		var text strings.Builder
		for cursor.Next(ctx) {
			_, body, _ := cursor.Current.Lookup("body").BinaryOK()
			text.WriteString(cursor.Current.String() + "\t" + string(body) + "\n")
		}
		if err := errors.Join(cursor.Err(), os.WriteFile(filepath.Join(dir, name+".txt"), []byte(text.String()), 0o600)); err != nil {
			return err
		}
	}
	return nil
}

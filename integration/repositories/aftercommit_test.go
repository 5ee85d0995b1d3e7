package repositories

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/examples/cache"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage/mongodb"
	"github.com/capbus/gocap/transport/memqueue"
)

// waitForItems is for those that a function of AfterCommit inserts after its message has succeeded.
func (s *site) waitForItems(n int) {
	testwait.Eventually(s.T, "the items", func() bool { return harness.Int(s.T, s.store.DB(), "SELECT count(*) FROM items") == n })
}

func TestAfterCommit(t *testing.T) {
	t.Parallel()
	eachPool(t, func(s *site, following, plain pool) {
		s.start()
		// The function needs a connection, and inserts 2 only if it sees the first item.
		follow := func(ctx context.Context) error {
			return cap.AfterCommit(ctx, func(ctx context.Context) {
				harness.Must(s.T, following.exec(ctx, "INSERT INTO items SELECT 2 FROM items WHERE n = 1"))
			})
		}
		inSavepoint := func(ctx context.Context) error {
			tx, err := following.begin(ctx)
			if err != nil {
				return err
			}
			return errors.Join(follow(cap.ContextWithTx(ctx, tx.value())), tx.exec(ctx, "INSERT INTO items VALUES (1)"), tx.commit(ctx))
		}
		join := func(f work) error {
			return s.bus.JoinTx(s.Context(), func(ctx context.Context, _ cap.Tx) error { return f(ctx) })
		}
		s.handle("run", failingOnce(inSavepoint))
		s.waitForItems(2)
		s.expect("handler", "", 1, 2)
		harness.Must(s.T, join(inSavepoint))
		s.expect("JoinTx", "", 1, 2)

		never := func(ctx context.Context) error {
			return cap.AfterCommit(ctx, func(context.Context) { s.Error("a function has run without a commit") })
		}
		leftOpen := func(ctx context.Context) error {
			tx, err := following.begin(ctx)
			return errors.Join(err, never(ctx), tx.exec(ctx, "INSERT INTO items VALUES (1)"))
		}
		s.refused("refused commit", join(leftOpen), "neither committed")
		s.fails("refused commit of a handler", "neither committed", leftOpen)
		for _, on := range []pool{following, plain} {
			s.commits("application's transaction", func(ctx context.Context) error {
				tx, err := on.begin(cap.ContextWithTx(ctx, cap.NoTx))
				if err != nil {
					return err
				}
				s.refused("application's transaction", never(cap.ContextWithTx(ctx, tx.value())), "JoinTx")
				return tx.commit(ctx)
			})
		}
	})
}

func TestCachedRepository(t *testing.T) {
	t.Parallel()
	eachSite(t, func(s *site) {
		s.createAccounts()
		s.start()
		accounts := cache.NewAccounts(s.gorm)
		expect := func(when string, want int64) {
			if got, err := accounts.Get(s.Context(), 1); err != nil || got.Cents != want {
				s.Errorf("%s, a reader gets %d (%v), want %d", when, got.Cents, err, want)
			}
		}
		deposit := func(ctx context.Context) error {
			account, err := accounts.Get(ctx, 1)
			account.Cents += 10
			return errors.Join(err, accounts.Save(ctx, account))
		}
		harness.Must(s.T, accounts.Save(s.Context(), cache.Account{ID: 1, Cents: 100}))
		s.handle("run", failingOnce(func(ctx context.Context) error {
			err := deposit(ctx)
			_, read := accounts.Get(ctx, 1)
			expect("before the commit", 100)
			return errors.Join(err, read, cap.AfterCommit(ctx, func(ctx context.Context) { harness.Must(s.T, insert(ctx, s.sql, 1)) }))
		}))
		s.waitForItems(1)
		harness.Stop(s.T, s.bus) // the callback below must not be registered beside its statements
		expect("after the commit", 110)

		// This time, a commit comes between a reader's query and its write to the cache.
		harness.Must(s.T, accounts.Save(s.Context(), cache.Account{ID: 1, Cents: 100}))
		commit := sync.OnceFunc(func() {
			harness.Must(s.T, s.bus.InTx(s.Context(), func(ctx context.Context, _ cap.Tx) error { return deposit(ctx) }))
		})
		type slow struct{}
		harness.Must(s.T, s.gorm.Callback().Query().After("gorm:query").Register("test:commit", func(db *gorm.DB) {
			if db.Statement.Context.Value(slow{}) != nil {
				commit()
			}
		}))
		_, err := accounts.Get(context.WithValue(s.Context(), slow{}, true), 1)
		harness.Must(s.T, err)
		expect("after a commit during a read", 110)
	}, harness.Kinds()...)
}

func TestAfterCommitOnMongoDB(t *testing.T) {
	t.Parallel()
	store := harness.OpenAnyStore(t, harness.MongoDB, harness.NewMongoDB(t), 8).(*mongodb.Store)
	harness.Must(t, store.Database().CreateCollection(t.Context(), "items"))
	items := store.Database().Collection("items")
	var seen harness.Journal
	save := func(ctx context.Context, name string) error {
		_, err := items.InsertOne(ctx, bson.D{{Key: "name", Value: name}})
		return errors.Join(err, cap.AfterCommit(ctx, func(ctx context.Context) {
			_, err := items.UpdateOne(ctx, bson.D{{Key: "name", Value: name}}, bson.D{{Key: "$set", Value: bson.D{{Key: "seen", Value: true}}}})
			if n, counted := items.CountDocuments(ctx, bson.D{{Key: "name", Value: name}, {Key: "seen", Value: true}}); n != 1 {
				t.Errorf("%s: the function finds %d items: %v", name, n, errors.Join(err, counted))
			}
			seen.Add(name)
		}))
	}
	bus := harness.StartBus(t, store, memqueue.New(memqueue.Config{}), harness.WithSubscriptions(
		harness.Subscribe("saves", mongodb.Handle(func(ctx context.Context, db *mongo.Database, _ int) error {
			session, err := db.Client().StartSession()
			harness.Must(t, errors.Join(err, session.StartTransaction()))
			defer session.EndSession(ctx)
			if cap.AfterCommit(mongo.NewSessionContext(ctx, session), func(context.Context) { seen.Add("own session") }) == nil {
				t.Error("the application's session is accepted")
			}
			return failingOnce(func(ctx context.Context) error { return save(ctx, "handler") })(ctx)
		}))))
	harness.Must(t, bus.JoinTx(t.Context(), func(ctx context.Context, _ cap.Tx) error {
		return errors.Join(save(ctx, "JoinTx"), bus.Publish(ctx, nil, "saves", 0))
	}))
	seen.Wait(t, 2)
	seen.Exactly(t, []string{"JoinTx", "handler"})
}

func TestAfterCommitDoesNotRunWhenADeferredTriggerRefusesTheCommit(t *testing.T) {
	t.Parallel()
	eachPool(t, func(s *site, following, _ pool) {
		harness.Must(s.T, s.store.DB().Exec(`CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS
			'BEGIN RAISE EXCEPTION ''unbalanced by %'', 1 / NEW.n; END'`).Error)
		harness.Must(s.T, s.store.DB().Exec(`CREATE CONSTRAINT TRIGGER refuse AFTER INSERT ON items
			INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION refuse()`).Error)
		s.start()
		for item, failure := range []string{"division by zero", "unbalanced"} {
			save := func(ctx context.Context) error {
				err := cap.AfterCommit(ctx, func(context.Context) { s.Errorf("%s: the function has run", failure) })
				return errors.Join(err, following.exec(ctx, fmt.Sprintf("INSERT INTO items VALUES (%d)", item)))
			}
			s.refused("JoinTx", s.bus.JoinTx(s.Context(), func(ctx context.Context, _ cap.Tx) error { return save(ctx) }), failure)
			s.fails("handler", failure, save)
		}
	}, "postgres", "pgx", "own pq")
}

// After the commit, and before the end of its reply, the server converts notifications to the session's encoding.
func TestAfterCommitRunsWhenAnEncodingErrorFollowsTheCommit(t *testing.T) {
	t.Parallel()
	eachSite(t, func(s *site) {
		s.start()
		ran := false
		err := s.bus.JoinTx(s.Context(), func(ctx context.Context, _ cap.Tx) error {
			db := s.gorm.WithContext(ctx)
			return errors.Join(
				cap.AfterCommit(ctx, func(context.Context) { ran = true }),
				insert(ctx, s.sql, 1),
				db.Exec("LISTEN prices").Error,
				db.Exec("NOTIFY prices, '€'").Error,
				db.Exec("SET client_encoding = 'LATIN1'").Error)
		})
		s.refused("JoinTx", err, "22P05")
		s.expect("JoinTx", "", 1)
		if !ran {
			s.Error("the function has not run")
		}
	}, "postgres", "pgx")
}

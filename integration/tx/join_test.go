package tx

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/pgxstore"
	"github.com/capbus/gocap/transport/memqueue"
)

// anyStore is a migrated storage, with the ways in which an application begins a transaction on it.
type anyStore struct {
	harness.Store

	outers map[string]outerTx
	mongo  *mongo.Database // nil with SQL
}

// outerTx runs f with a transaction in its context, and commits if f succeeds.
type outerTx func(ctx context.Context, f func(context.Context) error) error

func eachAnyStore(t *testing.T, test func(t *testing.T, s anyStore)) {
	t.Helper()
	harness.EachDatabase(t, func(t *testing.T, kind string) {
		t.Helper()
		s := anyStore{Store: harness.OpenAnyStore(t, kind, harness.NewDSN(t, kind), 8), outers: map[string]outerTx{}}
		harness.Must(t, s.Migrate(t.Context()))
		switch store := s.Store.(type) {
		case *gormstore.Store:
			s.outers["gorm"] = func(ctx context.Context, f func(context.Context) error) error {
				return store.DB().Transaction(func(tx *gorm.DB) error { return f(cap.ContextWithTx(ctx, tx)) })
			}
			s.outers["prepared"] = func(ctx context.Context, f func(context.Context) error) error {
				return store.DB().Session(&gorm.Session{PrepareStmt: true}).Transaction(func(tx *gorm.DB) error { return f(cap.ContextWithTx(ctx, tx)) })
			}
			s.outers["sql"] = func(ctx context.Context, f func(context.Context) error) error {
				db, err := store.DB().DB()
				harness.Must(t, err)
				tx, err := db.BeginTx(ctx, nil)
				harness.Must(t, err)
				defer tx.Rollback()
				if err := f(cap.ContextWithTx(ctx, tx)); err != nil {
					return err
				}
				return tx.Commit()
			}
		case interface{ Database() *mongo.Database }:
			s.mongo = store.Database()
			s.outers["session"] = func(ctx context.Context, f func(context.Context) error) error {
				sess, err := s.mongo.Client().StartSession()
				harness.Must(t, err)
				defer sess.EndSession(ctx)
				harness.Must(t, sess.StartTransaction())
				if err := f(mongo.NewSessionContext(ctx, sess)); err != nil {
					return err
				}
				return sess.CommitTransaction(ctx)
			}
		}
		test(t, s)
	})
	t.Run("pgx", func(t *testing.T) {
		t.Parallel()
		pool, err := pgxpool.New(t.Context(), harness.NewPostgres(t))
		harness.Must(t, err)
		t.Cleanup(pool.Close)
		store := pgxstore.New(pool, pgxstore.Config{})
		t.Cleanup(func() { harness.Must(t, store.Close()) })
		harness.Must(t, store.Migrate(t.Context()))
		test(t, anyStore{Store: store, outers: map[string]outerTx{"pgx": func(ctx context.Context, f func(context.Context) error) error {
			return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error { return f(cap.ContextWithTx(ctx, tx)) })
		}}})
	})
}

func (s anyStore) rows(t *testing.T, box storage.Box, topic string) []*storage.Row {
	t.Helper()
	list, err := s.List(t.Context(), storage.Filter{Box: box, Topic: topic}, storage.Page{Limit: 100, Content: true, Oldest: true})
	harness.Must(t, err)
	return list.Rows
}

func TestJoinTxSharesTheOutcomeOfTheOuterTransaction(t *testing.T) {
	t.Parallel()
	eachAnyStore(t, func(t *testing.T, s anyStore) {
		t.Helper()
		failure, work := errors.New("failure"), make(chan func(context.Context) error, 1)
		bus := harness.StartBus(t, s.Store, memqueue.New(memqueue.Config{}), func(o *cap.Options) { o.AllowUnroutable, o.FailedRetryCount = true, 1 },
			harness.WithSubscriptions(harness.Subscribe("work.*", func(ctx context.Context, _ int) error { return (<-work)(ctx) })))
		s.outers["JoinTx"] = func(ctx context.Context, f func(context.Context) error) error {
			return bus.JoinTx(ctx, func(ctx context.Context, _ cap.Tx) error { return f(ctx) })
		}
		s.outers["handler"] = func(ctx context.Context, f func(context.Context) error) error {
			work <- f
			topic := "work." + cap.NewID()
			harness.Must(t, bus.Publish(ctx, cap.NoTx, topic, 1))
			if row := s.finished(t, topic); row.Status != storage.Succeeded { //nolint:contextcheck // it reads with the context of the test
				return errors.New(row.LastError)
			}
			return nil
		}
		for _, name := range []string{"JoinTx", "handler"} {
			s.outers[name+"WithTx"] = func(ctx context.Context, f func(context.Context) error) error {
				return s.outers[name](ctx, func(ctx context.Context) error {
					tx, err := cap.TxFromContext(ctx)
					if err != nil {
						return err
					}
					return f(cap.ContextWithTx(ctx, tx))
				})
			}
		}
		for name, outer := range s.outers {
			for i, c := range []struct {
				inner, outer error
				rows         int
			}{{nil, nil, 2}, {nil, failure, 0}, {failure, nil, 0}} {
				topic := fmt.Sprint(name, i)
				err := outer(t.Context(), func(ctx context.Context) error {
					for _, result := range []error{c.inner, nil} {
						_ = bus.JoinTx(ctx, func(ctx context.Context, _ cap.Tx) error {
							if s.mongo != nil && mongo.SessionFromContext(ctx) == nil {
								t.Errorf("%s: the context has no session", topic)
							}
							return errors.Join(bus.Publish(ctx, nil, topic, 1), result)
						})
					}
					return c.outer
				})
				if rows := len(s.rows(t, storage.Outbox, topic)); rows != c.rows || (err == nil) != (rows > 0) {
					t.Errorf("%s: %d rows, want %d; the error is %v", topic, rows, c.rows, err)
				}
			}
		}
	})
}

// finished waits until the inbox row of a topic is terminal.
func (s anyStore) finished(t *testing.T, topic string) *storage.Row {
	t.Helper()
	var rows []*storage.Row
	testwait.Eventually(t, "the outcome of "+topic, func() bool {
		rows = s.rows(t, storage.Inbox, topic)
		return len(rows) == 1 && rows[0].Final
	})
	return rows[0]
}

func TestDerivedIDsOfAnEarlierRunCountAsPublished(t *testing.T) {
	t.Parallel()
	eachAnyStore(t, func(t *testing.T, s anyStore) {
		t.Helper()
		bus := harness.StartBus(t, s.Store, memqueue.New(memqueue.Config{}), func(o *cap.Options) { o.AllowUnroutable = true },
			harness.WithSubscriptions(harness.Subscribe("t", func(ctx context.Context, _ int) error {
				out := func(name string, body int) cap.Outgoing {
					return cap.Outgoing{Topic: "out", Msg: body, Opts: []cap.PublishOption{cap.WithDerivedID(name)}}
				}
				if info, _ := cap.InfoFromContext(ctx); info.Attempt == 1 {
					return errors.Join(cap.PublishMany(ctx, cap.NoTx, out("b", 1)), errors.New("failure"))
				}
				return cap.PublishMany(ctx, nil, out("a", 2), out("b", 3), cap.Outgoing{Topic: "out", Msg: 4})
			})))
		harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "t", 1))
		s.finished(t, "t")
		var bodies []string
		for _, row := range s.rows(t, storage.Outbox, "out") {
			bodies = append(bodies, string(row.Body))
		}
		harness.SameElements(t, bodies, []string{"1", "2", "4"})
	})
}

func TestAnExpiredMessageKeepsOnlyItsID(t *testing.T) {
	t.Parallel()
	eachAnyStore(t, func(t *testing.T, s anyStore) {
		t.Helper()
		bus := harness.StartBus(t, s.Store, memqueue.New(memqueue.Config{}), func(o *cap.Options) { o.KeepOnlyIDsFor = time.Hour },
			harness.WithSubscriptions(harness.Subscribe("t", new(harness.Journal).Handle)))
		harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "t", "secret", cap.WithDueAt(time.Now().Add(-time.Hour)), cap.WithLifetime(time.Second)))
		if row := s.finished(t, "t"); !row.Compacted() || row.LastError != storage.ExpiredNote || string(row.Body) != storage.ErasedContent {
			t.Errorf("the row is %+v", row.Record)
		}
	})
}

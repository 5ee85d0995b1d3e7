package compare

import (
	"context"
	"database/sql"
	"encoding/json"
	"sync/atomic"

	wmsql "github.com/ThreeDotsLabs/watermill-sql/v3/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"
	"github.com/riverqueue/river"
	"github.com/riverqueue/river/riverdriver/riverpgxv5"

	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

const publishers = 8

// whole: 8 publishers, a transaction a message, until all are handled. River has no
// broker between.
func whole(o options) []scenario {
	n := 10_000
	return []scenario{{stage: "whole way", storage: "postgres", transport: "rabbitmq " + o.queue, workers: publishers, variants: []variant{
		{raw, n, wholeRaw},
		{"gocap", n, wholeOurs(postgresEngine(), func(s *site) (transport.Transport, error) {
			return s.rabbit(), s.groupDeclared(context.Background()) //nolint:forbidigo // it is soon done
		})},
		{"river tuned, no broker", n, wholeRiver(true)},
		{"river, no broker", n / 10, wholeRiver(false)},
		{"watermill tuned", n / 4, wholeWatermill(true)},
		{"watermill", n / 20, wholeWatermill(false)},
	}}}
}

func wholeMariaDB(options) []scenario {
	return []scenario{{stage: "whole way", storage: "mariadb", transport: "memqueue", workers: publishers, variants: []variant{
		{"gocap", 3000, wholeOurs(mariadbEngine(), func(*site) (transport.Transport, error) { return memqueue.New(memqueue.Config{}), nil })},
	}}}
}

func wholeSQLite(options) (list []scenario) {
	for _, synchronous := range []string{"NORMAL", "FULL"} {
		list = append(list, scenario{stage: "whole way", storage: "sqlite " + synchronous, transport: "memqueue", workers: publishers, variants: []variant{
			{"gocap", 20_000, wholeOurs(sqliteEngine(synchronous), func(*site) (transport.Transport, error) { return memqueue.New(memqueue.Config{}), nil })},
		}})
	}
	return list
}

// publishAll publishes n messages by several publishers, and waits until all have
// arrived.
func publishAll(ctx context.Context, s *site, t *tally, publish func(ctx context.Context) error) (measure, error) {
	var next atomic.Int64
	return timed(s.messages, func() error {
		err := work(publishers, func() error {
			for next.Add(1) <= int64(s.messages) {
				if err := publish(ctx); err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
		return t.wait(ctx)
	})
}

func wholeOurs(e engine, to func(*site) (transport.Transport, error)) setup {
	return func(ctx context.Context, s *site) (func(context.Context) (measure, error), error) {
		store, err := e.open(ctx, s)
		if err != nil {
			return nil, err
		}
		t := newTally(s.messages)
		tr, err := to(s)
		if err != nil {
			return nil, err
		}
		o := busOptions(store, tr, subscribe.To(topic, func(context.Context, json.RawMessage) error {
			t.add(1)
			return nil
		}))
		o.DefaultGroupName = s.group()
		bus, err := s.start(ctx, o)
		if err != nil {
			return nil, err
		}
		body := json.RawMessage(s.body())
		return s.wholeSQL(store, e, t, func(ctx context.Context, tx *sql.Tx) error { return bus.Publish(ctx, tx, topic, body) })
	}
}

// wholeSQL publishes by database/sql.
func (s *site) wholeSQL(store *gormstore.Store, e engine, t *tally, f inSQL) (func(context.Context) (measure, error), error) {
	pool, err := store.DB().DB()
	return func(ctx context.Context) (measure, error) {
		return publishAll(ctx, s, t, f.business(pool, e.insertOrder))
	}, err
}

func wholeWatermill(tuned bool) setup {
	return func(ctx context.Context, s *site) (func(context.Context) (measure, error), error) {
		dsn, err := s.postgres(ctx)
		if err != nil {
			return nil, err
		}
		t := newTally(s.messages)
		run, err := s.wmWay(dsn, tuned, func(*message.Message) error { t.add(1); return nil })
		if err != nil {
			return nil, err
		}
		run(ctx)
		db, err := s.sqlPool(dsn, publishers)
		if err != nil {
			return nil, err
		}
		e, body := postgresEngine(), s.body()
		_, err = db.ExecContext(ctx, e.orders)
		publish := inSQL(func(_ context.Context, tx *sql.Tx) error { return envelope(tx, wmsql.DefaultPostgreSQLSchema{}, body) })
		return func(ctx context.Context) (measure, error) {
			return publishAll(ctx, s, t, publish.business(db, e.insertOrder))
		}, err
	}
}

func wholeRiver(tuned bool) setup {
	return func(ctx context.Context, s *site) (func(context.Context) (measure, error), error) {
		dsn, err := s.postgres(ctx)
		if err != nil {
			return nil, err
		}
		t := newTally(s.messages)
		r, err := s.river(ctx, dsn, tuned, func(context.Context, *river.Job[job]) error { t.add(1); return nil })
		if err != nil {
			return nil, err
		}
		if err := r.start(ctx, s); err != nil {
			return nil, err
		}
		pool, err := s.pgxPool(ctx, dsn, publishers, nil)
		if err != nil {
			return nil, err
		}
		if _, err := pool.Exec(ctx, postgresEngine().orders); err != nil {
			return nil, err
		}
		client, err := river.NewClient(riverpgxv5.New(pool), quietRiver())
		body := s.body()
		publish := inPgx(func(ctx context.Context, tx pgx.Tx) error {
			_, err := client.InsertTx(ctx, tx, job{body}, nil)
			return err
		})
		return func(ctx context.Context) (measure, error) { return publishAll(ctx, s, t, publish.business(pool)) }, err
	}
}

// wholeRaw hands over in memory after COMMIT.
func wholeRaw(ctx context.Context, s *site) (func(context.Context) (measure, error), error) {
	e := postgresEngine()
	store, err := e.open(ctx, s)
	if err != nil {
		return nil, err
	}
	if err := s.groupDeclared(ctx); err != nil {
		return nil, err
	}
	to, err := s.confirming()
	if err != nil {
		return nil, err
	}
	dsn := s.dsn
	t := newTally(s.messages)
	if err := s.rawInbox(ctx, dsn, s.messages, linger, func([]byte) { t.add(1) }); err != nil {
		return nil, err
	}
	marker, err := pgx.Connect(ctx, dsn)
	if err != nil {
		return nil, err
	}
	h := s.handingOver(ctx, marker, to.publish)
	pool, err := store.DB().DB()
	if err != nil {
		return nil, err
	}
	body := s.body()
	publish := func(ctx context.Context) error {
		l, args := fresh(body)
		write := inSQL(func(ctx context.Context, tx *sql.Tx) error {
			_, err := tx.ExecContext(ctx, e.outbox, args...)
			return err
		})
		if err := write.business(pool, e.insertOrder)(ctx); err != nil {
			return err
		}
		h.lines <- l
		return nil
	}
	return func(ctx context.Context) (measure, error) { return publishAll(ctx, s, t, publish) }, nil
}

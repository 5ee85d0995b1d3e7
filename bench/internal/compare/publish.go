package compare

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/ThreeDotsLabs/watermill"
	wmsql "github.com/ThreeDotsLabs/watermill-sql/v3/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/components/forwarder"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/riverqueue/river"
	"github.com/riverqueue/river/riverdriver/riverdatabasesql"
	"github.com/riverqueue/river/riverdriver/riverpgxv5"
	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/pgxtx"
	"github.com/capbus/gocap/storage/postgres"
)

// topic of all messages.
const topic = "order.placed"

// order is what the business writes.
type order struct {
	ID       int64
	Customer string
	Amount   int64
}

func (order) TableName() string { return "orders" }

// pieces are what one transaction writes beside the order.
type (
	inGorm func(ctx context.Context, tx *gorm.DB) error
	inSQL  func(ctx context.Context, tx *sql.Tx) error
	inPgx  func(ctx context.Context, tx pgx.Tx) error
)

// business is the transaction: an order and a message.
func (f inGorm) business(db *gorm.DB) func(context.Context) error {
	return func(ctx context.Context) error {
		return db.WithContext(ctx).Transaction(func(tx *gorm.DB) error {
			if err := tx.Create(&order{Customer: "somebody", Amount: 42}).Error; err != nil {
				return err
			}
			return f(ctx, tx)
		})
	}
}

func (f inSQL) business(db *sql.DB, insert func(context.Context, *sql.Tx) error) func(context.Context) error {
	return func(ctx context.Context) error {
		tx, err := db.BeginTx(ctx, nil)
		if err != nil {
			return err
		}
		defer tx.Rollback() //nolint:errcheck // after Commit it does nothing
		if err := insert(ctx, tx); err != nil {
			return err
		}
		if err := f(ctx, tx); err != nil {
			return err
		}
		return tx.Commit()
	}
}

func (f inPgx) business(pool *pgxpool.Pool) func(context.Context) error {
	return func(ctx context.Context) error {
		tx, err := pool.Begin(ctx)
		if err != nil {
			return err
		}
		defer tx.Rollback(ctx) //nolint:errcheck // after Commit it does nothing
		if _, err := tx.Exec(ctx, `INSERT INTO orders (customer, amount) VALUES ($1, $2)`, "somebody", 42); err != nil {
			return err
		}
		if err := f(ctx, tx); err != nil {
			return err
		}
		return tx.Commit(ctx)
	}
}

// publishing is the rows of one library, for 1, 8 and 32 writers; for large
// payloads just 8.
func publishing(o options, library, storage string, writers []int, variants func(workers int) []variant) []scenario {
	if o.payload > 512 || o.smoke {
		writers = []int{8}
	}
	var list []scenario
	for _, w := range writers {
		list = append(list, scenario{stage: "publish " + library, storage: storage, workers: w, variants: variants(w), keep: true})
	}
	return list
}

// of makes a variant of what is run again and again.
func of(name string, setup func(ctx context.Context, s *site) (func(context.Context) error, error)) variant {
	return variant{name: name, setup: func(ctx context.Context, s *site) (func(context.Context) (measure, error), error) {
		f, err := setup(ctx, s)
		if err != nil {
			return nil, err
		}
		return func(ctx context.Context) (measure, error) { return loop(ctx, s.sc.workers, s.o.each, f) }, nil
	}}
}

// messageID is as an application makes it.
func messageID() string {
	id := ids.New()
	return storage.ID(id).String()
}

// headersLike are as many bytes of JSON as our bus writes.
func headersLike(id string) []byte {
	return []byte(`{"cap-corr-id":"` + id + `","cap-corr-seq":"0","cap-msg-id":"` + id + `","cap-msg-name":"` + topic +
		`","cap-msg-type":"RawMessage","cap-senttime":"2026-01-02T03:04:05.123456789Z"}`)
}

// publisher makes a bus that is not started: it publishes alone.
func publisher(store *gormstore.Store) (*cap.Bus, error) {
	return cap.New(busOptions(store, nil))
}

// job is a message for River.
type job struct {
	Body json.RawMessage `json:"body"`
}

func (job) Kind() string { return topic }

// quietRiver is the config of a client that just inserts.
func quietRiver() *river.Config { return &river.Config{Logger: quiet()} }

// envelope publishes with watermill-sql in a transaction, as its forwarder takes it.
func envelope(tx wmsql.ContextExecutor, schema wmsql.SchemaAdapter, body []byte) error {
	p, err := wmsql.NewPublisher(tx, wmsql.PublisherConfig{SchemaAdapter: schema}, watermill.NopLogger{})
	if err != nil {
		return err
	}
	return forwarder.NewPublisher(p, forwarder.PublisherConfig{ForwarderTopic: outboxTopic}).
		Publish(topic, message.NewMessage(watermill.NewUUID(), body))
}

func asSQL(tx *gorm.DB) (*sql.Tx, error) {
	if t, ok := tx.Statement.ConnPool.(*sql.Tx); ok {
		return t, nil
	}
	return nil, fmt.Errorf("gorm's transaction is %T", tx.Statement.ConnPool)
}

func publishPostgres(o options) []scenario {
	e := postgresEngine()
	writers := []int{1, 8, 32}
	list := publishing(o, "gorm", e.name, writers, func(w int) []variant {
		v := append(e.gormVariants(w), of("river", func(ctx context.Context, s *site) (func(context.Context) error, error) {
			db, client, err := riverOnSQL(ctx, s, e)
			if err != nil {
				return nil, err
			}
			body := s.body()
			return inGorm(func(ctx context.Context, tx *gorm.DB) error {
				t, err := asSQL(tx)
				if err != nil {
					return err
				}
				_, err = client.InsertTx(ctx, t, job{body}, nil)
				return err
			}).business(db), nil
		}))
		return v
	})
	list = append(list, publishing(o, "database/sql", e.name, writers, func(int) []variant {
		return append(e.sqlVariants(), of("river", func(ctx context.Context, s *site) (func(context.Context) error, error) {
			db, client, err := riverOnSQL(ctx, s, e)
			if err != nil {
				return nil, err
			}
			pool, err := db.DB()
			if err != nil {
				return nil, err
			}
			body := s.body()
			return inSQL(func(ctx context.Context, tx *sql.Tx) error {
				_, err := client.InsertTx(ctx, tx, job{body}, nil)
				return err
			}).business(pool, e.insertOrder), nil
		}))
	})...)
	return append(list, publishing(o, "pgx", e.name, writers, func(int) []variant { return pgxVariants(e) })...)
}

func riverOnSQL(ctx context.Context, s *site, e engine) (*gorm.DB, *river.Client[*sql.Tx], error) {
	store, err := e.open(ctx, s)
	if err != nil {
		return nil, nil, err
	}
	pool, err := store.DB().DB()
	if err != nil {
		return nil, nil, err
	}
	d := riverdatabasesql.New(pool)
	if err := riverTables(ctx, d); err != nil {
		return nil, nil, err
	}
	client, err := river.NewClient(d, quietRiver())
	return store.DB(), client, err
}

func pgxVariants(e engine) []variant {
	open := func(ctx context.Context, s *site) (*gormstore.Store, *pgxpool.Pool, error) {
		dsn, err := s.postgres(ctx)
		if err != nil {
			return nil, nil, err
		}
		pool, err := s.pgxPool(ctx, dsn, s.sc.workers, func(c *pgxpool.Config) { c.ConnConfig.Tracer = pgxtx.Tracer{} })
		if err != nil {
			return nil, nil, err
		}
		store, err := postgres.Open(dsn, postgres.Config{Binders: []storage.TxBinder{pgxtx.Bind}})
		if err != nil {
			return nil, nil, err
		}
		s.later(func(context.Context) error { return store.Close() })
		_, err = pool.Exec(ctx, e.orders)
		return store, pool, errors.Join(err, store.Migrate(ctx))
	}
	return []variant{
		of(raw, func(ctx context.Context, s *site) (func(context.Context) error, error) {
			_, pool, err := open(ctx, s)
			if err != nil {
				return nil, err
			}
			body := s.body()
			return inPgx(func(ctx context.Context, tx pgx.Tx) error {
				_, err := tx.Exec(ctx, e.outbox, e.args(body)...)
				return err
			}).business(pool), nil
		}),
		of("gocap", func(ctx context.Context, s *site) (func(context.Context) error, error) {
			store, pool, err := open(ctx, s)
			if err != nil {
				return nil, err
			}
			bus, err := publisher(store)
			body := json.RawMessage(s.body())
			return inPgx(func(ctx context.Context, tx pgx.Tx) error { return bus.Publish(ctx, tx, topic, body) }).business(pool), err
		}),
		of("river", func(ctx context.Context, s *site) (func(context.Context) error, error) {
			_, pool, err := open(ctx, s)
			if err != nil {
				return nil, err
			}
			d := riverpgxv5.New(pool)
			if err := riverTables(ctx, d); err != nil {
				return nil, err
			}
			client, err := river.NewClient(d, quietRiver())
			body := s.body()
			return inPgx(func(ctx context.Context, tx pgx.Tx) error {
				_, err := client.InsertTx(ctx, tx, job{body}, nil)
				return err
			}).business(pool), err
		}),
	}
}

package compare

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"path/filepath"
	"strings"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	wmsql "github.com/ThreeDotsLabs/watermill-sql/v3/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/message"
	"gorm.io/gorm"
	"gorm.io/gorm/logger"

	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/mysql"
	"github.com/capbus/gocap/storage/postgres"
	"github.com/capbus/gocap/storage/sqlite"
)

// engine is what publishing needs to know of a database.
type engine struct {
	name   string
	open   func(ctx context.Context, s *site) (*gormstore.Store, error) // with our tables and orders
	orders string
	order  string // its INSERT
	outbox string // INSERT of a row as our bus writes it
	args   func(body []byte) []any
	row    func(body []byte) any      // for gorm
	wm     func() wmsql.SchemaAdapter // nil: watermill-sql has none
	keep   bool                       // statements of the other sides are prepared
}

// pgRow and bytesRow are what a user of gorm writes instead of the hand-written
// INSERT.
type pgRow struct {
	ID                        string
	Version, Name             string
	Headers, Body             []byte
	Status                    int
	DueAt, AddedAt, UpdatedAt time.Time
}

func (pgRow) TableName() string { return "cap_published" }

type microsRow struct {
	ID                        []byte
	Version, Name             string
	Headers, Body             []byte
	Status                    int
	DueAt, AddedAt, UpdatedAt int64
}

func (microsRow) TableName() string { return "cap_published" }

type sizedRow struct {
	Row  microsRow `gorm:"embedded"`
	Size int
}

func (sizedRow) TableName() string { return "cap_published" }

// gormConfig is for all who use gorm: it would print slow statements.
func gormConfig() *gorm.Config { return &gorm.Config{Logger: logger.Discard} }

// ready makes the tables, and closes the store with the site.
func (s *site) ready(ctx context.Context, store *gormstore.Store, orders string) (*gormstore.Store, error) {
	s.later(func(context.Context) error { return store.Close() })
	if db, err := store.DB().DB(); err != nil {
		return nil, err
	} else if s.sc.keep && !s.sc.connected && !strings.HasPrefix(s.sc.storage, "sqlite") { // its pool keeps one for writing
		s.rests(db, s.sc.workers+4)
	}
	return store, errors.Join(store.Migrate(ctx), store.DB().WithContext(ctx).Exec(orders).Error)
}

func postgresEngine() engine {
	e := engine{
		name:   "postgres",
		orders: `CREATE TABLE orders (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, customer text NOT NULL, amount bigint NOT NULL)`,
		order:  `INSERT INTO orders (customer, amount) VALUES ($1, $2)`,
		outbox: `INSERT INTO cap_published (id, version, name, headers, body, status, due_at, added_at, updated_at)
			VALUES ($1, 'v1', $2, $3, $4, 0, clock_timestamp(), clock_timestamp(), clock_timestamp())`,
		args: func(body []byte) []any { id := messageID(); return []any{id, topic, headersLike(id), body} },
		row: func(body []byte) any {
			id, now := messageID(), time.Now()
			return &pgRow{ID: id, Version: "v1", Name: topic, Headers: headersLike(id), Body: body, DueAt: now, AddedAt: now, UpdatedAt: now}
		},
		wm: func() wmsql.SchemaAdapter { return wmsql.DefaultPostgreSQLSchema{} },
	}
	e.open = func(ctx context.Context, s *site) (*gormstore.Store, error) {
		dsn, err := s.postgres(ctx)
		if err != nil {
			return nil, err
		}
		store, err := postgres.Open(dsn, postgres.Config{MaxConns: s.sc.workers + 4, GORM: gormConfig()})
		if err != nil {
			return nil, err
		}
		return s.ready(ctx, store, e.orders)
	}
	return e
}

func mariadbEngine() engine {
	const now = `TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6))`
	e := engine{
		name:   "mariadb",
		orders: `CREATE TABLE orders (id BIGINT AUTO_INCREMENT PRIMARY KEY, customer VARCHAR(255) NOT NULL, amount BIGINT NOT NULL)`,
		order:  `INSERT INTO orders (customer, amount) VALUES (?, ?)`,
		outbox: `INSERT INTO cap_published (id, version, name, headers, body, size, status, due_at, added_at, updated_at)
			VALUES (?, 'v1', ?, ?, ?, ?, 0, ` + now + `, ` + now + `, ` + now + `)`,
		args: func(body []byte) []any {
			id := ids.New()
			h := headersLike(messageID())
			return []any{id[:], topic, h, body, len(h) + len(body)}
		},
		row: func(body []byte) any {
			id := ids.New()
			now := time.Now().UnixMicro()
			h := headersLike(messageID())
			return &sizedRow{microsRow{ID: id[:], Version: "v1", Name: topic, Headers: h, Body: body, DueAt: now, AddedAt: now, UpdatedAt: now}, len(h) + len(body)}
		},
		wm: func() wmsql.SchemaAdapter { return wmsql.DefaultMySQLSchema{} },
	}
	e.open = func(ctx context.Context, s *site) (*gormstore.Store, error) {
		dsn, err := s.mysql(ctx)
		if err != nil {
			return nil, err
		}
		store, err := mysql.Open(dsn, mysql.Config{MaxConns: s.sc.workers + 4, GORM: gormConfig()})
		if err != nil {
			return nil, err
		}
		return s.ready(ctx, store, e.orders)
	}
	return e
}

func sqliteEngine(synchronous string) engine {
	e := engine{
		name:   "sqlite " + synchronous,
		orders: `CREATE TABLE orders (id INTEGER PRIMARY KEY, customer TEXT NOT NULL, amount INTEGER NOT NULL)`,
		order:  `INSERT INTO orders (customer, amount) VALUES (?, ?)`,
		outbox: `INSERT INTO cap_published (id, version, name, headers, body, status, due_at, added_at, updated_at)
			VALUES (?, 'v1', ?, ?, ?, 0, ?, ?, ?)`,
		args: func(body []byte) []any {
			id, now := ids.New(), time.Now().UnixMicro()
			return []any{id[:], topic, headersLike(messageID()), body, now, now, now}
		},
		row: func(body []byte) any {
			id, now := ids.New(), time.Now().UnixMicro()
			return &microsRow{ID: id[:], Version: "v1", Name: topic, Headers: headersLike(messageID()), Body: body, DueAt: now, AddedAt: now, UpdatedAt: now}
		},
		keep: true,
	}
	e.open = func(ctx context.Context, s *site) (*gormstore.Store, error) {
		dir, err := s.folder()
		if err != nil {
			return nil, err
		}
		store, err := sqlite.Open(filepath.Join(dir, "db"), sqlite.Config{Synchronous: synchronous, AllowLoss: synchronous != "FULL", GORM: gormConfig()})
		if err != nil {
			return nil, err
		}
		return s.ready(ctx, store, e.orders)
	}
	return e
}

func publishMariaDB(o options) []scenario {
	e := mariadbEngine()
	return append(publishing(o, "gorm", e.name, []int{1, 8, 32}, e.gormVariants),
		publishing(o, "database/sql", e.name, []int{1, 8, 32}, func(int) []variant { return e.sqlVariants() })...)
}

func publishSQLite(o options) (list []scenario) {
	for _, synchronous := range []string{"NORMAL", "FULL"} {
		e := sqliteEngine(synchronous)
		list = append(list, publishing(o, "gorm", e.name, []int{1, 8, 32}, e.gormVariants)...)
		list = append(list, publishing(o, "database/sql", e.name, []int{1, 8, 32}, func(int) []variant { return e.sqlVariants() })...)
	}
	return list
}

// gormVariants are raw, ours, gorm's second Create, and watermill-sql where it can.
func (e engine) gormVariants(workers int) []variant {
	in := func(name string, f func(ctx context.Context, s *site, store *gormstore.Store) (inGorm, error)) variant {
		return of(name, func(ctx context.Context, s *site) (func(context.Context) error, error) {
			store, err := e.open(ctx, s)
			if err != nil {
				return nil, err
			}
			g, err := f(ctx, s, store)
			return g.business(store.DB()), err
		})
	}
	ours := func(ctx context.Context, s *site, store *gormstore.Store) (inGorm, error) {
		bus, err := publisher(store)
		body := json.RawMessage(s.body())
		return func(ctx context.Context, tx *gorm.DB) error { return bus.Publish(ctx, tx, topic, body) }, err
	}
	list := []variant{
		in(raw, func(ctx context.Context, s *site, store *gormstore.Store) (inGorm, error) {
			outbox, err := e.prepare(ctx, s, store)
			body := s.body()
			return func(ctx context.Context, tx *gorm.DB) error {
				t, err := asSQL(tx)
				if err != nil {
					return err
				}
				return outbox(ctx, t, e.args(body))
			}, err
		}),
		in("gocap", ours),
		in("gorm's second Create", func(_ context.Context, s *site, _ *gormstore.Store) (inGorm, error) {
			body := s.body()
			return func(_ context.Context, tx *gorm.DB) error { return tx.Create(e.row(body)).Error }, nil
		}),
	}
	if workers == 8 {
		list = append(list, in("gocap, its bus running", func(ctx context.Context, s *site, store *gormstore.Store) (inGorm, error) {
			g := gate{sink{}, make(chan struct{})}
			bus, err := s.start(ctx, busOptions(store, g))
			s.later(func(context.Context) error { close(g.open); return nil }) // before it stops
			body := json.RawMessage(s.body())
			return func(ctx context.Context, tx *gorm.DB) error { return bus.Publish(ctx, tx, topic, body) }, err
		}))
	}
	if e.wm != nil {
		list = append(list, in("watermill-sql", func(ctx context.Context, s *site, store *gormstore.Store) (inGorm, error) {
			err := e.wmTables(store)
			body, schema := s.body(), e.wm()
			return func(_ context.Context, tx *gorm.DB) error {
				t, err := asSQL(tx)
				if err != nil {
					return err
				}
				return envelope(t, schema, body)
			}, err
		}))
	}
	return list
}

func (e engine) sqlVariants() []variant {
	in := func(name string, f func(ctx context.Context, s *site, store *gormstore.Store) (inSQL, error)) variant {
		return of(name, func(ctx context.Context, s *site) (func(context.Context) error, error) {
			store, err := e.open(ctx, s)
			if err != nil {
				return nil, err
			}
			pool, err := store.DB().DB()
			if err != nil {
				return nil, err
			}
			insert := e.insertOrder
			if e.keep {
				stmt, err := pool.PrepareContext(ctx, e.order)
				if err != nil {
					return nil, err
				}
				s.later(func(context.Context) error { return stmt.Close() })
				insert = func(ctx context.Context, tx *sql.Tx) error {
					_, err := tx.StmtContext(ctx, stmt).ExecContext(ctx, "somebody", 42)
					return err
				}
			}
			q, err := f(ctx, s, store)
			return q.business(pool, insert), err
		})
	}
	list := []variant{
		in(raw, func(ctx context.Context, s *site, store *gormstore.Store) (inSQL, error) {
			outbox, err := e.prepare(ctx, s, store)
			body := s.body()
			return func(ctx context.Context, tx *sql.Tx) error { return outbox(ctx, tx, e.args(body)) }, err
		}),
		in("gocap", func(_ context.Context, s *site, store *gormstore.Store) (inSQL, error) {
			bus, err := publisher(store)
			body := json.RawMessage(s.body())
			return func(ctx context.Context, tx *sql.Tx) error { return bus.Publish(ctx, tx, topic, body) }, err
		}),
	}
	if e.wm != nil {
		list = append(list, in("watermill-sql", func(_ context.Context, s *site, store *gormstore.Store) (inSQL, error) {
			body, schema := s.body(), e.wm()
			return func(_ context.Context, tx *sql.Tx) error { return envelope(tx, schema, body) }, e.wmTables(store)
		}))
	}
	return list
}

// prepare returns what writes the row by hand.
func (e engine) prepare(ctx context.Context, s *site, store *gormstore.Store) (func(context.Context, *sql.Tx, []any) error, error) {
	if !e.keep {
		return func(ctx context.Context, tx *sql.Tx, args []any) error {
			_, err := tx.ExecContext(ctx, e.outbox, args...)
			return err
		}, nil
	}
	pool, err := store.DB().DB()
	if err != nil {
		return nil, err
	}
	stmt, err := pool.PrepareContext(ctx, e.outbox)
	if err != nil {
		return nil, err
	}
	s.later(func(context.Context) error { return stmt.Close() })
	return func(ctx context.Context, tx *sql.Tx, args []any) error {
		_, err := tx.StmtContext(ctx, stmt).ExecContext(ctx, args...)
		return err
	}, nil
}

func (e engine) insertOrder(ctx context.Context, tx *sql.Tx) error {
	_, err := tx.ExecContext(ctx, e.order, "somebody", 42)
	return err
}

// wmTables makes the table of watermill-sql by sending one message.
func (e engine) wmTables(store *gormstore.Store) error {
	pool, err := store.DB().DB()
	if err != nil {
		return err
	}
	p, err := wmsql.NewPublisher(pool, wmsql.PublisherConfig{SchemaAdapter: e.wm(), AutoInitializeSchema: true}, watermill.NopLogger{})
	if err != nil {
		return err
	}
	return p.Publish(outboxTopic, message.NewMessage(watermill.NewUUID(), []byte(`{}`)))
}

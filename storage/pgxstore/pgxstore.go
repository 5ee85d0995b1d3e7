// Package pgxstore keeps the outbox and the inbox in PostgreSQL 13 or later, on the
// application's pgx pool. Handlers get a pgx.Tx, and Publish accepts one.
//
//	store := pgxstore.New(pool, pgxstore.Config{})
//
//	cap.Subscribe("order.placed", pgxstore.Handle(func(ctx context.Context, tx pgx.Tx, o Order) error {
//		return queries.WithTx(tx).CreateInvoice(ctx, o.ID)
//	}))
//
// The tables are those of package postgres, so instances with either store can share them.
package pgxstore

import (
	"context"
	"database/sql"
	"errors"
	"sync/atomic"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"

	"github.com/capbus/gocap/internal/bridge/hidden"
	"github.com/capbus/gocap/internal/sqltx/pool/txlimit"
	"github.com/capbus/gocap/internal/sqltx/tx/nativetx"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/internal/gormlog"
	"github.com/capbus/gocap/storage/pgxtx"
)

// Config configures New. The zero value uses the defaults.
type Config struct {
	// Schema and TablePrefix are as in gormstore.Config.
	Schema, TablePrefix string

	// AllowLoss is as in gormstore.Config.
	AllowLoss bool

	// PipeliningOff gives each savepoint a round trip of its own, also on a pool with [Configure]. Set it
	// where you would choose postgres.PipeliningOff.
	PipeliningOff bool
}

// New returns a store on pool, which the caller continues to own. It does not connect or fail:
// Validate and all other methods report problems with pool or cfg. Close the store before the pool.
//
// The transaction of a handler and of Bus.JoinTx is a pgx.Tx. All but one of the pool's connections
// can be in such transactions at once. A running bus opens one more connection for its
// heartbeats, with the pool's settings and hooks. With subscriptions on memqueue, it opens another, on which it
// hears of other processes' messages.
//
// A message that is published in a transaction that the application has begun leaves 5 to 50 ms
// after the commit, or at once if the pool has the settings of [Configure].
//
// The store's DB runs on the same pool, for gorm, database/sql and gormtracker.
func New(pool *pgxpool.Pool, cfg Config) *gormstore.Store {
	store := gormstore.Config{Schema: cfg.Schema, TablePrefix: cfg.TablePrefix, AllowLoss: cfg.AllowLoss}
	if pool == nil {
		return unusable(errors.New("pgxstore: the pool is nil"), store)
	}
	d := newDriver(pool)
	writesPastFilter := d.cfg.ConnConfig.DefaultQueryExecMode == pgx.QueryExecModeExec // pgx does that with a batch
	d.defersSavepoints = !cfg.PipeliningOff && !writesPastFilter
	db, err := gormlog.Open(postgres.New(postgres.Config{Conn: d.db}), &gorm.Config{
		DisableAutomaticPing: true, Plugins: map[string]gorm.Plugin{d.Name(): d},
	})
	if err != nil {
		return unusable(errors.Join(err, d.Close()), store)
	}
	conn := d.cfg.ConnConfig
	store.Closer = d
	opened := hidden.Of(&store)
	opened.InTx = checked{}
	opened.Pooled = d.pooled.Load
	opened.Listen = d.listen
	opened.Keeps = func() bool { return d.direct.Load() && conn.DefaultQueryExecMode == pgx.QueryExecModeCacheStatement }
	opened.Unprepared = pgx.QueryExecModeCacheDescribe
	if conn.DescriptionCacheCapacity <= 0 {
		opened.Unprepared = pgx.QueryExecModeExec
	}
	return gormstore.New(db, store)
}

// unusable returns a store that reports err.
func unusable(err error, cfg gormstore.Config) *gormstore.Store {
	return gormstore.New(&gorm.DB{Config: &gorm.Config{}, Statement: &gorm.Statement{}, Error: err}, cfg)
}

// checked is an opener.Settings.InTx without work, because conn checks before every statement
// that the transaction is open.
type checked struct{}

// RewriteQuery implements pgx.QueryRewriter.
func (checked) RewriteQuery(_ context.Context, _ *pgx.Conn, query string, args []any) (string, []any, error) {
	return query, args, nil
}

var _ nativetx.Driver = (*driver)(nil)

// driver gives gormstore the transactions of a pool.
type driver struct {
	*heartbeat

	pool      *pgxpool.Pool
	cfg       *pgxpool.Config
	db        *sql.DB // on pool, for the engines' statements
	results   *sql.DB // see resultConnector
	lateBegin bool    // BEGIN may be sent with the first statement

	defersSavepoints bool // on connections that have a filter

	shared      poolShare
	leaveShared func() error

	direct atomic.Bool // it is known that there is no pooler
	pooled atomic.Bool // it is known that there is one
}

func newDriver(pool *pgxpool.Pool) *driver {
	cfg := pool.Config()
	// A tracer would see the first statement as part of a batch, or not at all.
	traced := cfg.ConnConfig.Tracer != nil && cfg.ConnConfig.Tracer != pgx.QueryTracer(pgxtx.Tracer{})
	d := &driver{
		heartbeat: newHeartbeat(pool, cfg), pool: pool, cfg: cfg,
		db: openDB(newConnector(pool)), results: sql.OpenDB(resultConnector{}),
		lateBegin: !traced && cfg.ConnConfig.DefaultQueryExecMode != pgx.QueryExecModeSimpleProtocol,
	}
	d.shared, d.leaveShared = poolShares.Join(pool, d.newPoolShare)
	return d
}

// Name implements gorm.Plugin.
func (*driver) Name() string { return nativetx.PluginName }

// Initialize implements gorm.Plugin.
func (*driver) Initialize(*gorm.DB) error { return nil }

// MaxTx leaves one connection to the engines.
func (d *driver) MaxTx() int { return max(int(d.cfg.MaxConns)-1, 1) }

// SharedPool implements nativetx.Driver.
func (d *driver) SharedPool() txlimit.Pool {
	return txlimit.NewPool(d.pool, func() txlimit.Usage {
		stat := d.pool.Stat()
		return txlimit.Usage{Limit: int(stat.MaxConns()), InUse: int(stat.AcquiredConns() + stat.ConstructingConns()), Waited: stat.EmptyAcquireWaitTime()}
	})
}

// Exhausted implements nativetx.Driver.
func (d *driver) Exhausted() bool { return d.pool.Stat().AcquiredConns() >= d.cfg.MaxConns }

// Close leaves the pool open.
func (d *driver) Close() error {
	d.stop()
	return errors.Join(d.leaveShared(), d.db.Close(), d.results.Close())
}

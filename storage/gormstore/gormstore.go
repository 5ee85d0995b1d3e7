// Package gormstore keeps the outbox and the inbox in a SQL database that the
// application reaches through gorm. It runs on SQLite (3.35 or later; tested
// with 3.54 through modernc.org/sqlite, and with mattn/go-sqlite3),
// PostgreSQL (13 or later; tested with 15 and 18
// through pgx and lib/pq), MariaDB (10.6 or later; tested with 10.11) and MySQL (8.0 or
// later; tested with 9.7), and imports no driver.
//
// Its statements are fixed texts that run on the connection pool itself, past
// gorm's callbacks, hooks and logger.
package gormstore

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"sync"
	"sync/atomic"

	"gorm.io/gorm"

	"github.com/capbus/gocap/internal/conncheck"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
	"github.com/capbus/gocap/storage/gormstore/internal/mysqlsql"
	"github.com/capbus/gocap/storage/gormstore/internal/pgsql"
	"github.com/capbus/gocap/storage/gormstore/internal/sqlitesql"
)

func newDialect(name string, cfg Config) (dialect.Dialect, error) {
	set := dialect.Settings{Schema: cfg.Schema, Prefix: cfg.prefix(), Unprepared: cfg.Unprepared, InTx: cfg.InTx, Keeps: cfg.Keeps}
	switch name {
	case "sqlite":
		return sqlitesql.New(set)
	case "postgres":
		return pgsql.New(set), nil
	case "mysql":
		return mysqlsql.New(set), nil
	}
	return nil, fmt.Errorf("gormstore: there is no dialect for %q; there are some for %s", name, strings.Join(dialects(), ", "))
}

// dialects are the names of the databases that there is a dialect for.
func dialects() []string { return []string{"sqlite", "postgres", "mysql"} }

var (
	_ storage.Storage   = (*Store)(nil)
	_ storage.Migrator  = (*Store)(nil)
	_ storage.TxLimiter = (*Store)(nil)
)

// ReadPooler is implemented by a gorm.ConnPool that has a pool of its own for
// statements that only read, as package sqlite's has. The Store uses it for its
// looks, and the ConnPool itself for what it writes.
type ReadPooler interface {
	ReadPool() *sql.DB
}

// Urgenter is implemented by a gorm.ConnPool whose writers wait in a queue, as
// those of package sqlite do: what is begun with the context that Urgent returns
// goes before the others. The Store marks its heartbeats so: an application that
// writes a lot must not cost it its rows.
type Urgenter interface {
	Urgent(ctx context.Context) context.Context
}

// StatementKeeper is implemented by a gorm.ConnPool whose connections, those of
// its ReadPool too, keep statements prepared by themselves, as those of package
// sqlite do.
type StatementKeeper interface {
	KeepsStatements() bool
}

// Store is a storage.Storage on a *gorm.DB. Its methods may be called
// concurrently.
type Store struct {
	db     *gorm.DB
	cfg    Config
	d      dialect.Dialect
	caps   dialect.Capabilities
	pool   gorm.ConnPool // for writes
	reader gorm.ConnPool
	sqlDB  *sql.DB     // below pool; nil if a wrapper hides it
	reads  *statements // on reader
	hot    *statements // on pool
	err    error       // why the store cannot be used

	watch     leaseWatch
	heartbeat *heartbeatConn

	appending txLocks
	prepared  atomic.Bool
	expected  func() (schema, error) // computed once

	closing  sync.Once
	closeErr error
}

// New returns a Store on the tables that db can reach. It does not connect, and
// does not fail: Validate, and every other method, reports what is wrong with
// db or cfg. The *gorm.DB stays the caller's. Its pool may be a wrapper that is a
// gorm.TxBeginner or a gorm.ConnPoolBeginner. Unless that embeds the *sql.DB or has
// GetDBConn, the Store cannot reserve connections for heartbeats and polling.
//
// Where package sqlite does not open it, an ordinary *gorm.DB lacks this:
//   - SQLite rolls a transaction back by itself when a statement that writes in
//     it is interrupted (its context ends), and for some errors, such as a full
//     disk. database/sql does not notice, and commits what follows one by one.
//     The Store notices before it publishes or settles in the transaction, but
//     what the application goes on to write stays, and is there twice when the
//     message is handled again. So let no statement of a transaction have a
//     context shorter than the transaction's, and return every error.
//   - Transactions do not take the write lock when they begin, unless the DSN
//     says so: one that reads first can fail with SQLITE_BUSY.
//   - Waiting for a connection is not bounded, and is in no order: a write past
//     a transaction that holds the only one hangs, and so can heartbeats behind
//     an application that writes a lot.
//   - Reads wait for writes where there is a single connection.
//   - Statements are parsed each time, except some of the Store's own.
//
// On SQLite and PostgreSQL, what packages sqlite and postgres do and an ordinary
// pool does not: its connections do not tell when a transaction ends
// (Config.TellsEnd), so the engine asks a *sql.Tx now and then, and a message
// leaves a millisecond or so later.
//
// On MySQL and MariaDB, what package mysql sets in a DSN and an application may
// not have set:
//   - Without interpolateParams=true each statement takes three round trips.
//   - With a maxAllowedPacket larger than the server's, as the driver's default
//     may be, the server closes the connection for a statement that is too
//     large. The Store knows the limit; the application's own statements do not.
//   - clientFoundRows=true makes storing received messages take four statements
//     a batch instead of one.
func New(db *gorm.DB, cfg Config) *Store {
	s := &Store{db: db, cfg: cfg}
	s.expected = sync.OnceValues(s.expectedSchema)
	s.err = errors.Join(cfg.Validate(), s.usePool())
	return s
}

// usePool finds the pools below db.
func (s *Store) usePool() error {
	switch {
	case s.db == nil || s.db.Config == nil || s.db.Statement == nil:
		return errors.New("gormstore: the *gorm.DB is nil")
	case s.db.Error != nil:
		return fmt.Errorf("gormstore: the *gorm.DB has an error: %w", s.db.Error)
	case s.db.DryRun:
		return errors.New("gormstore: the *gorm.DB is in DryRun mode")
	case s.db.Dialector == nil:
		return errors.New("gormstore: the *gorm.DB has no Dialector")
	}
	var err error
	if s.d, err = newDialect(s.db.Name(), s.cfg); err != nil {
		return err
	}
	s.caps = s.d.Capabilities()
	pool := s.db.Statement.ConnPool
	if p, ok := pool.(*gorm.PreparedStmtDB); ok {
		pool = p.ConnPool
	}
	// Some plugins give their pool the methods of a transaction too.
	if _, ok := pool.(gorm.TxCommitter); ok && (!begins(pool) || embedded[sql.Tx](reflect.ValueOf(pool)) != nil) {
		return errors.New("gormstore: the *gorm.DB is in a transaction; give New one that is not")
	}
	if !begins(pool) {
		return fmt.Errorf("gormstore: %T, the pool of the *gorm.DB, cannot begin a transaction", pool)
	}
	s.pool, s.reader = pool, pool
	if db, err := s.db.DB(); err == nil && db != nil {
		s.sqlDB, s.reader = db, db
	} else {
		s.sqlDB = embedded[sql.DB](reflect.ValueOf(pool))
	}
	if p, ok := pool.(ReadPooler); ok {
		s.reader = p.ReadPool()
	}
	k, ok := pool.(StatementKeeper)
	kept := ok && k.KeepsStatements()
	s.hot, s.reads = newStatements(pool, s.d, kept), newStatements(s.reader, s.d, kept)
	s.heartbeat = newHeartbeatConn(s.sqlDB, s.d)
	return nil
}

// Validate reports what is wrong with the *gorm.DB or the Config given to New.
// It does not connect.
func (s *Store) Validate() error { return s.err }

// DB returns the *gorm.DB of the store.
func (s *Store) DB() *gorm.DB { return s.db }

// Close closes Config.Closer: what an Open function opened. A *gorm.DB given to
// New stays open. Close may be called again, and then returns the same.
// It waits less than a second for a server that does not reply.
func (s *Store) Close() error {
	s.closing.Do(func() {
		if s.caps.Embedded {
			s.closeErr = s.closeAll() // the caller may move or delete the file next
		} else {
			s.closeErr = conncheck.Close(closerFunc(s.closeAll))
		}
	})
	return s.closeErr
}

type closerFunc func() error

func (f closerFunc) Close() error { return f() }

func (s *Store) closeAll() (err error) {
	if s.err == nil {
		err = errors.Join(s.heartbeat.close(), s.reads.close(), s.hot.close())
	}
	if s.cfg.Closer != nil {
		err = errors.Join(err, s.cfg.Closer.Close())
	}
	return err
}

// MaxTx implements storage.TxLimiter: one on SQLite, elsewhere two less than the
// pool may have connections, which are left to the engines.
func (s *Store) MaxTx() int {
	if s.err != nil {
		return 1
	}
	if s.sqlDB == nil {
		return s.d.MaxTx(0)
	}
	return s.d.MaxTx(s.sqlDB.Stats().MaxOpenConnections)
}

// ready asks the server what the dialect must know of it, until that succeeds.
// Concurrent callers each ask, so that none waits beyond its own context.
func (s *Store) ready(ctx context.Context) error {
	if s.prepared.Load() {
		return nil
	}
	if err := s.d.CheckServer(ctx, s.reader); err != nil {
		return err
	}
	s.prepared.Store(true)
	return nil
}

// Purge implements storage.Storage.
func (s *Store) Purge(ctx context.Context, p storage.Purge) (int, error) {
	if s.err != nil {
		return 0, s.err
	}
	if p.Limit < 1 {
		return 0, fmt.Errorf("gormstore: purge %s: limit %d is not positive", p.Box, p.Limit)
	}
	var deleted int64
	err := s.inOne(ctx, true, func(ctx context.Context, tx dialect.Conn) (err error) {
		deleted, err = s.d.Purge(ctx, tx, p)
		return err
	})
	if err == nil {
		_, err = s.execOne(ctx, s.d.PurgeInstances())
	}
	if d, ok := s.d.(dialect.Chunker); ok && err == nil && p.Box == storage.Inbox && deleted < int64(p.Limit) {
		err = s.retryTransient(ctx, func() error { return d.PurgeChunks(ctx, s.pool) })
	}
	if err != nil {
		return 0, fmt.Errorf("gormstore: purge %s: %w", p.Box, err)
	}
	return int(deleted), nil
}

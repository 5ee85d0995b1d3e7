// Package postgres opens a gormstore.Store on PostgreSQL 13 or later, through
// pgx.
//
// An error ends a transaction on PostgreSQL, and a publish in it fails with
// storage.ErrTxDone. What a *sql.Tx does not show is that COMMIT or ROLLBACK was
// run in it as a statement: what follows is then committed by itself, a publish
// too. End it by its methods.
package postgres

import (
	"database/sql"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"

	"github.com/capbus/gocap/internal/pgpool"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/pgxtx"
)

// errDSN says what a DSN looks like, and not what this one does.
var errDSN = errors.New("postgres: open: the DSN cannot be used; it is a URL such as " +
	"postgres://user:password@host:5432/database?sslmode=require, with reserved characters escaped, or pairs such as " +
	"host=… password='…', and each setting has a value that it can have")

// Open makes a store on the database of the DSN, a URL or key=value pairs as for
// libpq. It does not connect: the start of a bus does, and makes the tables;
// until then, Migrate does. The store's Close closes the connections.
//
// The server asks after 15 s of silence whether the client is still there, and ends
// the session 15 s later, unless the DSN sets tcp_keepalives_idle,
// tcp_keepalives_interval, tcp_keepalives_count and tcp_user_timeout otherwise: until
// it knows that a machine is gone it keeps the locks of its transactions. Opening a
// connection may take 5 s, unless the DSN has another connect_timeout.
//
// Behind PgBouncer in transaction mode, before its version 1.21, the DSN needs
// default_query_exec_mode=exec, for what the application does on Store.DB and
// for publishing: prepared statements are of a connection. The store's own
// statements need no session behind a pooler, which shows itself as a connection
// opens.
//
// A user without the right to make tables needs USAGE on the schema, SELECT,
// INSERT, UPDATE and DELETE on the tables, and SELECT on cap_migrations.
func Open(dsn string, cfg Config) (*gormstore.Store, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	cfg = cfg.withDefaults()
	conn, err := pgx.ParseConfig(dsn)
	if err != nil { // it may quote the password, as what it took for something else
		return nil, errDSN
	}
	connector := pgpool.New(conn, func(next pgx.QueryTracer) pgx.QueryTracer { return tracer{pgxtx.Tracer{Next: next}} })
	pool := sql.OpenDB(connector)
	pool.SetMaxOpenConns(cfg.MaxConns)
	pool.SetMaxIdleConns(max(cfg.MaxConns, DefaultMaxConns))
	pool.SetConnMaxIdleTime(cfg.ConnMaxIdleTime)
	db, err := gorm.Open(postgres.New(postgres.Config{Conn: pool}), cfg.gormConfig())
	if err != nil {
		return nil, errors.Join(fmt.Errorf("postgres: open: %w", err), pool.Close())
	}
	store := cfg.store()
	store.Closer, store.Keeps = pool, connector.Keeps
	return gormstore.New(db, store), nil
}

package main

import (
	"context"
	"database/sql"
	"errors"

	"github.com/gogf/gf/v2/database/gdb"
	"github.com/gogf/gf/v2/net/ghttp"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/storage/gormstore"
)

// register adds the database type "gocap". It has the SQL dialect of base, and the pool that follows the context.
func register(base gdb.Driver, bus *cap.Bus, store *gormstore.Store) error {
	return gdb.Register("gocap", contextDriver{base, bus, store.ContextSQLDB()})
}

type contextDriver struct {
	base gdb.Driver
	bus  *cap.Bus
	pool *sql.DB
}

func (d contextDriver) New(core *gdb.Core, node *gdb.ConfigNode) (gdb.DB, error) {
	db, err := d.base.New(core, node)
	return contextDB{db, d.bus, d.pool}, err
}

type contextDB struct {
	gdb.DB

	bus  *cap.Bus
	pool *sql.DB
}

func (db contextDB) Open(*gdb.ConfigNode) (*sql.DB, error) { return db.pool, nil }

// Transaction is a savepoint in the transaction of a handler or of JoinTx. It passes itself on in the context,
// so that the messages of fn are rolled back with its rows.
func (db contextDB) Transaction(ctx context.Context, fn func(context.Context, gdb.TX) error) error {
	if !cap.InTransaction(ctx) && gdb.TXFromCtx(ctx, db.GetGroup()) == nil {
		return db.bus.JoinTx(ctx, func(ctx context.Context, _ cap.Tx) error { return db.Transaction(ctx, fn) })
	}
	return db.DB.Transaction(ctx, func(ctx context.Context, tx gdb.TX) error {
		return fn(cap.ContextWithTx(ctx, tx.GetSqlTX()), tx)
	})
}

// TableFields and Tables run under a lock that all DAOs need. If they began a handler's transaction, they
// could wait for other transactions, which wait for that lock.
func (db contextDB) TableFields(ctx context.Context, table string, schema ...string) (map[string]*gdb.TableField, error) {
	return db.DB.TableFields(cap.ContextWithTx(ctx, cap.NoTx), table, schema...)
}

func (db contextDB) Tables(ctx context.Context, schema ...string) ([]string, error) {
	return db.DB.Tables(cap.ContextWithTx(ctx, cap.NoTx), schema...)
}

// serve runs until ctx ends. The bus stops after the server, so that it sends the messages of the last requests.
func serve(ctx context.Context, bus *cap.Bus, server *ghttp.Server) (err error) {
	if err := bus.Start(ctx); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, bus.Stop(context.WithoutCancel(ctx))) }()

	if err := server.Start(); err != nil {
		return err
	}
	<-ctx.Done()
	return server.Shutdown()
}

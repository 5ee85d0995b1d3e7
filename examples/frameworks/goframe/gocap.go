package main

import (
	"context"
	"database/sql"
	"errors"
	"strings"

	"github.com/gogf/gf/v2/database/gdb"
	"github.com/gogf/gf/v2/net/ghttp"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/caphealth"
	"github.com/capbus/gocap/dashboard"
	"github.com/capbus/gocap/storage/gormstore"
)

// register adds the database type "gocap". It has the SQL dialect of base, and the pool that follows the context.
func register(base gdb.Driver, store *gormstore.Store) error {
	return gdb.Register("gocap", contextDriver{base, store.ContextSQLDB()})
}

type contextDriver struct {
	base gdb.Driver
	pool *sql.DB
}

func (d contextDriver) New(core *gdb.Core, node *gdb.ConfigNode) (gdb.DB, error) {
	db, err := d.base.New(core, node)
	return contextDB{db, d.pool}, err
}

type contextDB struct {
	gdb.DB

	pool *sql.DB
}

func (db contextDB) Open(*gdb.ConfigNode) (*sql.DB, error) { return db.pool, nil }

// TableFields and Tables run under a lock that all DAOs need. If they began a handler's transaction, they
// could wait for other transactions, which wait for that lock.
func (db contextDB) TableFields(ctx context.Context, table string, schema ...string) (map[string]*gdb.TableField, error) {
	return db.DB.TableFields(cap.ContextWithTx(ctx, cap.NoTx), table, schema...)
}

func (db contextDB) Tables(ctx context.Context, schema ...string) ([]string, error) {
	return db.DB.Tables(cap.ContextWithTx(ctx, cap.NoTx), schema...)
}

// mount adds the probes and the dashboard.
func mount(server *ghttp.Server, bus *cap.Bus, board *dashboard.Dashboard) {
	server.BindHandler("GET:/health/:probe", ghttp.WrapH(caphealth.Handler(bus)))
	server.BindHandler("/dashboard/*page", func(r *ghttp.Request) {
		// GoFrame removes the final slash, without which the dashboard would redirect for ever.
		r.URL.Path, _, _ = strings.Cut(r.RequestURI, "?")
		board.ServeHTTP(r.Response.Writer, r.Request)
	})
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

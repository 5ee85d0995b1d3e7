package cli

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net/url"
	"os"
	"os/user"
	"path/filepath"
	"strings"

	gormsqlite "github.com/libtnb/sqlite"
	"github.com/spf13/cobra"
	"gorm.io/gorm"
	"gorm.io/gorm/logger"

	"github.com/capbus/gocap/internal/address"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/mysql"
	"github.com/capbus/gocap/storage/postgres"
	"github.com/capbus/gocap/storage/sqlite"
)

// location names a set of gocap tables.
type location struct {
	address, schema, prefix string
	create                  bool // a missing SQLite file may be created
}

// database is an open location.
type database struct {
	*operator.Operator

	store *gormstore.Store
}

// close ignores its error, because every change has been committed by then.
func (db database) close() { _ = db.store.Close() }

const schemaRemedy = "Check --db, --schema and --table-prefix. To create or upgrade the tables, run: gocap migrate up"

// configuredLocation combines the global flags with the environment.
func (a *app) configuredLocation() location {
	return location{
		address: cmp.Or(a.location.address, a.env.Getenv("GOCAP_DB")),
		schema:  cmp.Or(a.location.schema, a.env.Getenv("GOCAP_SCHEMA")),
		prefix:  cmp.Or(a.location.prefix, a.env.Getenv("GOCAP_TABLE_PREFIX")),
	}
}

// withDatabase adapts a command that needs existing tables.
func (a *app) withDatabase(f func(ctx context.Context, db database, args []string) error) func(*cobra.Command, []string) error {
	return a.run(func(ctx context.Context, args []string) error {
		db, err := a.openTables(ctx, a.configuredLocation())
		if err != nil {
			return err
		}
		defer db.close()
		return f(ctx, db, args)
	})
}

// openTables is connect for a database whose messages can be read. It does not demand a
// complete schema, so that a damaged or older one can still be inspected.
func (a *app) openTables(ctx context.Context, loc location) (database, error) {
	db, err := a.connect(ctx, loc)
	if err != nil {
		return db, err
	}
	if _, err := db.List(ctx, operator.Filter{Box: operator.Published}, operator.Page{Limit: 1}); err != nil {
		db.close()
		return db, fmt.Errorf("the tables cannot be read: %w\n%s", err, schemaRemedy)
	}
	return db, nil
}

func (a *app) connect(ctx context.Context, loc location) (db database, err error) {
	if db.store, err = loc.open(); err != nil {
		return db, err
	}
	if err = db.store.DB().WithContext(ctx).Exec("SELECT 1").Error; err == nil {
		db.Operator, err = operator.New(db.store, operator.Config{Actor: a.actorName()})
	}
	if err != nil {
		db.close()
	}
	return db, err
}

func (a *app) actorName() string { return cmp.Or(a.actor, a.env.Getenv("GOCAP_ACTOR"), localUser()) }

func localUser() string {
	name := fmt.Sprint("uid ", os.Getuid())
	if u, err := user.Current(); err == nil {
		name = u.Username
	}
	if host, err := os.Hostname(); err == nil {
		name += "@" + host
	}
	return name
}

func (l location) open() (*gormstore.Store, error) {
	if l.address == "" {
		return nil, exitf(ExitUsage, "no database is given; pass --db or set GOCAP_DB")
	}
	silent := &gorm.Config{Logger: logger.Discard}
	switch address.Detect(l.address) {
	case address.KindPostgres:
		return postgres.Open(l.address, postgres.Config{Schema: l.schema, TablePrefix: l.prefix, GORM: silent})
	case address.KindMySQL:
		return mysql.Open(l.address, mysql.Config{Schema: l.schema, TablePrefix: l.prefix, GORM: silent})
	case address.KindSQLite:
		return l.openSQLite(silent)
	}
	return nil, exitf(ExitUsage, "the database must be a postgres:// or mysql:// URL, or the path of a SQLite file")
}

// openSQLite avoids sqlite.Open for an existing file, because that would change its
// journal mode, even if it is the wrong file.
func (l location) openSQLite(cfg *gorm.Config) (*gormstore.Store, error) {
	if l.schema != "" {
		return nil, exitf(ExitUsage, "SQLite has no schemas; leave out --schema and GOCAP_SCHEMA")
	}
	file, err := address.SQLite(l.address)
	if err != nil {
		return nil, exitf(ExitUsage, "SQLite address: %v", err)
	}
	path, err := filepath.Abs(file.Path)
	if err != nil {
		return nil, err
	}
	if _, err := os.Stat(path); errors.Is(err, os.ErrNotExist) {
		if l.create {
			return sqlite.Open(l.address, sqlite.Config{TablePrefix: l.prefix, GORM: cfg})
		}
		return nil, fmt.Errorf("the SQLite file %s does not exist", path)
	}
	settings := url.Values{"mode": {"rw"}, "_txlock": {"immediate"}, "_busy_timeout": {cmp.Or(file.Settings["busy_timeout"], "30000")}}
	uri := url.URL{Scheme: "file", Path: "/" + strings.TrimPrefix(filepath.ToSlash(path), "/"), RawQuery: settings.Encode()}
	pool, err := sql.Open(gormsqlite.DriverName, uri.String())
	if err != nil {
		return nil, err
	}
	db, err := gorm.Open(gormsqlite.New(gormsqlite.Config{Conn: pool}), cfg)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("open %s: %w", path, err), pool.Close())
	}
	return gormstore.New(db, gormstore.Config{TablePrefix: l.prefix, Closer: pool}), nil
}

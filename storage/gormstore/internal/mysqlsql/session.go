package mysqlsql

import (
	"context"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// These methods make statements independent of the application's USE.
var _ dialect.Locator = (*mysql)(nil)

func (d *mysql) Tables() *dialect.Tables { return d.tables.Load() }

func (d *mysql) useDatabase(name string, located bool) {
	d.tables.Store(dialect.NewTables("`", d.prefix, func(string) string { return name }, located))
}

// database is that of the tables, or empty if none is known.
func (d *mysql) database() string { return d.Tables().Schema("published") }

// Locate prefers the database of the DSN, because a USE outlasts its transaction on a pooled
// connection. Behind a proxy, that name may be an alias.
func (d *mysql) Locate(ctx context.Context, db dialect.Querier) error {
	if d.Tables().Located {
		return nil
	}
	names, err := dialect.ReadAll[string](ctx, db, dialect.SQL(
		"SELECT COALESCE((SELECT MIN(schema_name) FROM information_schema.schemata WHERE schema_name = ?), DATABASE(), '')", d.database()))
	if err == nil && len(names) > 0 {
		d.useDatabase(names[0], true)
	}
	return err
}

// Ambiguous is false, because the server does not remember a connection's first database.
func (d *mysql) Ambiguous(context.Context, storage.Execer) (bool, error) { return false, nil }

func (d *mysql) CreateSchema(ctx context.Context, db dialect.Conn) error {
	if d.schema == "" {
		return nil
	}
	found, err := dialect.ReadAll[int](ctx, db, dialect.SQL("SELECT 1 FROM information_schema.schemata WHERE schema_name = ?", d.schema))
	if err == nil && len(found) == 0 {
		_, err = db.ExecContext(ctx, "CREATE DATABASE IF NOT EXISTS "+d.Tables().Quote(d.schema))
	}
	return err
}

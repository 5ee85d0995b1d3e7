package pgsql

import (
	"context"
	"database/sql"
	"maps"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// These methods make statements independent of a session's search_path and role, which
// the application may change.
var (
	_ dialect.Locator      = (*postgres)(nil)
	_ dialect.RoleSwitcher = (*postgres)(nil)
)

func (d *postgres) Tables() *dialect.Tables { return d.tables.Load() }

// Locate looks for each table separately, because a later migration may have created its
// table earlier in the search_path. A missing table gets the schema that would receive it.
// A table that was found before is followed only by its oid, as after SET SCHEMA: while a
// restore has dropped it, the search_path may lead to a tenant's copy.
func (d *postgres) Locate(ctx context.Context, db dialect.Querier) error {
	if d.schema != "" {
		return nil
	}
	names := dialect.TableNames()
	was := d.Tables()
	oids := maps.Clone(*d.oids.Load())
	var a pgArgs
	name := a.add(d.prefix, "text") + ` || t.name`
	schemas := make(map[string]string)
	err := d.replanned(`SELECT t.name, coalesce(n.nspname, current_schema(), '')::text, coalesce(c.oid::bigint, 0) FROM `+d.namedTables(&a, names)+
		` JOIN unnest(`+a.add(pgArray(names), "text[]")+`, `+a.add(pgArray(valuesOf(names, func(t string) int64 { return oids[t] })), "oid[]")+
		`) AS known(name, id) USING (name) LEFT JOIN pg_catalog.pg_class AS c ON c.relname = (`+name+`)::name`+
		` AND c.oid = coalesce(to_regclass(t.quoted)::oid, nullif(known.id, 0), to_regclass(quote_ident(`+name+`))::oid)`+
		` LEFT JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace`, a).Each(ctx, db, func(rows *sql.Rows) error {
		var table, schema string
		var oid int64
		err := rows.Scan(&table, &schema, &oid)
		if oid != 0 {
			oids[table] = oid
		} else if was.Located {
			schema = was.Schema(table)
		}
		schemas[table] = schema
		return err
	})
	if err == nil {
		d.oids.Store(&oids)
		d.tables.Store(dialect.NewTables(`"`, d.prefix, func(table string) string { return schemas[table] }, oids["published"] != 0))
	}
	return err
}

// namedTables is the relation t of the names of tables and their quoted forms.
func (d *postgres) namedTables(a *pgArgs, names []string) string {
	return `unnest(` + a.add(pgArray(names), "text[]") + `, ` + a.add(pgArray(valuesOf(names, d.Tables().Of)), "text[]") + `) AS t(name, quoted)`
}

// Ambiguous also considers the role, which "$user" in the search_path stands for.
func (d *postgres) Ambiguous(ctx context.Context, tx storage.Execer) (bool, error) {
	n, err := dialect.SQL(`SELECT 1 FROM pg_catalog.pg_settings WHERE name = 'search_path' AND (source = 'session' OR current_user <> session_user)`+
		` AND (SELECT count(*) FROM pg_catalog.pg_class WHERE relname = $1::text) > 1`, d.prefix+"published").Affected(ctx, tx)
	return n > 0, err
}

// CreateSchema looks first, because IF NOT EXISTS needs the privilege to create a schema.
func (d *postgres) CreateSchema(ctx context.Context, db dialect.Conn) error {
	if d.schema == "" {
		return nil
	}
	found, err := dialect.ReadAll[int](ctx, db, dialect.SQL(`SELECT 1 FROM pg_catalog.pg_namespace WHERE nspname = $1::text`, d.schema))
	if err == nil && len(found) == 0 {
		_, err = db.ExecContext(ctx, `CREATE SCHEMA `+d.Tables().Quote(d.schema))
	}
	return err
}

// OwnRole compares the setting, usually "none", and not the user, which differs between
// connections when credentials are rotated.
func (d *postgres) OwnRole(ctx context.Context, tx dialect.Querier) (undo dialect.Query, err error) {
	own := d.role.Load()
	if own == nil {
		return undo, nil
	}
	err = d.cached(`SELECT was, set_config('role', $1::text, true) FROM current_setting('role') AS was WHERE was <> $1::text`, pgArgs{[]any{*own}}).
		Each(ctx, tx, func(rows *sql.Rows) error {
			var was string
			err := rows.Scan(&was, new(string))
			undo = d.cached(`SELECT set_config('role', $1::text, true)`, pgArgs{[]any{was}})
			return err
		})
	return undo, err
}

// IsReadCommitted implements dialect.IsolationReader.
func (d *postgres) IsReadCommitted(ctx context.Context, tx storage.Execer) (bool, error) {
	n, err := dialect.SQL(`SELECT 1 WHERE current_setting('transaction_isolation') IN ('read committed', 'read uncommitted')`).Affected(ctx, tx)
	return n > 0, err
}

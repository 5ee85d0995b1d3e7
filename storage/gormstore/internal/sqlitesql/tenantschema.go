package sqlitesql

import (
	"cmp"
	"context"
	"errors"

	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

func (d *sqlite) TenantDDL() dialect.TenantDDL {
	name := d.Expand(tenantIndexName)
	return dialect.TenantDDL{
		Column: `ALTER TABLE ` + d.received + ` ADD COLUMN tenant_digest BLOB`,
		Index: `CREATE INDEX "` + name + `" ON ` + d.received + ` (version, group_name, subscriber, tenant_digest, ordering_key, due_at, seq)` +
			` WHERE tenant_digest IS NOT NULL AND expires_at IS NULL`,
		IndexName: name,
	}
}

// AddTenants avoids CREATE INDEX on the inbox, which would hold the write lock while it reads every row.
// It falls back to that if the column may have values, or if the connection protects the catalog.
func (d *sqlite) AddTenants(ctx context.Context, db dialect.Pool, inspect dialect.InspectTenants) error {
	return d.WithMigrationLock(ctx, db, func(ctx context.Context, tx dialect.Conn) error {
		has, err := inspect(ctx, tx)
		if err == nil && !has.Column {
			if err = execAll(ctx, tx, `SAVEPOINT cap_tenants`); err != nil {
				return err
			}
			if err = d.addWithEmptyIndex(ctx, tx); err == nil {
				return nil
			}
			err = execAll(ctx, tx, `ROLLBACK TO cap_tenants`)
		}
		if err != nil {
			return err
		}
		return d.TenantDDL().Apply(ctx, tx, inspect)
	})
}

// addWithEmptyIndex moves the index of an empty table to the inbox. The new column is NULL in every row,
// so its partial index is empty too, and all empty indexes are alike on disk. The other statements change
// the schema version, which makes every connection reload the catalog.
// See https://www.sqlite.org/lang_altertable.html#otheralter.
//
// CREATE INDEX would scan the table, and block writers meanwhile.
func (d *sqlite) addWithEmptyIndex(ctx context.Context, tx dialect.Conn) error {
	ddl := d.TenantDDL()
	inbox := d.Expand(`{prefix}received`)
	empty := d.Expand(`"{prefix}received_empty"`)
	err := execAll(ctx, tx, ddl.Column, `CREATE TABLE `+empty+` (x)`, `CREATE INDEX "`+ddl.IndexName+`" ON `+empty+` (x)`, `PRAGMA writable_schema = ON`)
	if err == nil {
		_, err = tx.ExecContext(ctx, `UPDATE sqlite_master SET sql = ?, tbl_name = (SELECT name FROM sqlite_master WHERE type = 'table' AND name = ? COLLATE NOCASE)`+
			` WHERE type = 'index' AND name = ?`, ddl.Index, inbox, ddl.IndexName)
	}
	if err := errors.Join(err, execAll(context.WithoutCancel(ctx), tx, `PRAGMA writable_schema = RESET`)); err != nil {
		return err
	}
	// A connection that has not reloaded the catalog would drop the index's page with the table.
	moved, err := dialect.ReadAll[int](ctx, tx, dialect.SQL(`SELECT 1 FROM pragma_index_list(?) WHERE name = ?`, inbox, ddl.IndexName))
	if err != nil || len(moved) == 0 {
		return cmp.Or(err, errors.ErrUnsupported)
	}
	return execAll(ctx, tx, `DROP TABLE `+empty)
}

func execAll(ctx context.Context, tx dialect.Conn, statements ...string) error {
	for _, text := range statements {
		if _, err := tx.ExecContext(ctx, text); err != nil {
			return err
		}
	}
	return nil
}

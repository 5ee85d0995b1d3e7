package sqlitesql

import "github.com/capbus/gocap/storage/gormstore/internal/dialect"

// Sagas needs no row locks, because the store's transactions hold the write lock.
func (d *sqlite) Sagas() dialect.SagaSyntax {
	const table = `"{prefix}sagas"`
	return dialect.SagaSyntax{
		Table: d.Expand(table), OnConflict: ` ON CONFLICT (name, id) DO NOTHING`,
		Create: func() string { return d.Expand(dialect.SagaSchema(table, "BLOB", "INTEGER")) },
	}
}

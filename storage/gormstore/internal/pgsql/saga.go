package pgsql

import "github.com/capbus/gocap/storage/gormstore/internal/dialect"

func (d *postgres) Sagas() dialect.SagaSyntax {
	const table = `{schema}"{prefix}sagas"`
	return dialect.SagaSyntax{
		Table: d.Expand(table), Create: d.Expand(dialect.SagaSchema(table, "bytea", "timestamptz")),
		OnConflict: ` ON CONFLICT (name, id) DO NOTHING`, ForUpdate: ` FOR UPDATE`,
		ByKey: func(b dialect.Builder, text string) dialect.Query { return d.cached(text, b.(*builder).pgArgs) },
	}
}

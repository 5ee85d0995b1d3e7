package pgsql

import "github.com/capbus/gocap/storage/gormstore/internal/dialect"

func (d *postgres) Sagas() dialect.SagaSyntax {
	return dialect.SagaSyntax{
		Table: d.Tables().Sagas, PreferIndex: preferIndex(`length(name)`),
		Create:     func() string { return d.Expand(dialect.SagaSchema(`{schema}"{prefix}sagas"`, "bytea", "timestamptz")) },
		OnConflict: ` ON CONFLICT (name, id) DO NOTHING`, ForUpdate: ` FOR UPDATE`,
		ByKey: func(b dialect.Builder, text string) dialect.Query { return d.cached(text, b.(*builder).pgArgs) },
	}
}

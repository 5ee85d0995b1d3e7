package sqlitesql

import "github.com/capbus/gocap/storage/gormstore/internal/dialect"

func (d *sqlite) Schedules() dialect.ScheduleSyntax {
	const table = `"{prefix}schedules"`
	return dialect.ScheduleSyntax{
		Table:  d.Expand(table),
		Upsert: ` ON CONFLICT (kind, name) DO UPDATE SET `, OnConflict: ` ON CONFLICT (kind, name) DO NOTHING`,
		Create: func() string { return d.Expand(dialect.ScheduleSchema(table, "BLOB", "BLOB")) },
	}
}

package gormstore

import (
	"fmt"
	"maps"
	"slices"

	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// compareNulls finds columns that refuse NULL, or replace it with a default. They are conflicts if no bus
// can work with them. The others are risks, because a service may not use the feature that needs the NULL.
func (d *schemaDiff) compareNulls(prefix, table string, want, got map[string]columnSchema) {
	for _, name := range slices.Sorted(maps.Keys(got)) {
		if !want[name].nullable && name != dialect.TenantColumn {
			continue
		}
		var problem string
		switch {
		case !got[name].nullable:
			problem = "is NOT NULL"
		case got[name].hasDefault && omittedByInserts(table, name):
			problem = "has a default"
		default:
			continue
		}
		text := fmt.Sprintf("column %s%s.%s %s, but must allow NULL and have no default", prefix, table, name, problem)
		if nullInEveryBus(table, name) {
			d.conflicts = append(d.conflicts, text)
		} else {
			d.risks = append(d.risks, text+"; until then, writes that have no value for it fail or store a wrong one")
		}
	}
}

func nullInEveryBus(table, column string) bool {
	if table == "published" || table == "received" {
		return column != "ordering_key" && column != dialect.TenantColumn
	}
	return table == "instances"
}

// omittedByInserts reports whether a nullable column would get its default.
func omittedByInserts(table, column string) bool {
	switch table {
	case "published":
		return column == "expires_at" || column == "ordering_key"
	case "received":
		return column == dialect.TenantColumn
	}
	return table == "instances" || table == "schedules"
}

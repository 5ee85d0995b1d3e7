package gormstore

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// schemaDiff describes how the tables differ from what the migrations create.
// Additions that do no harm are not differences.
type schemaDiff struct {
	conflicts []string // no step resolves these; the table may belong to another program
	missing   []string // the store cannot work without these
	slow      []string // missing indexes that only cost time
}

func (d *schemaDiff) none() bool { return len(d.conflicts)+len(d.missing)+len(d.slow) == 0 }

// schemaError returns nil if there are no differences.
func schemaError(differences []string) error {
	if len(differences) == 0 {
		return nil
	}
	return fmt.Errorf("%w: %s", ErrSchema, strings.Join(differences, "; "))
}

func (s *Store) compareSchema(ctx context.Context, db dialect.Querier) (*schemaDiff, error) {
	want, err := s.expected()
	if err != nil {
		return nil, err
	}
	tables := slices.Sorted(maps.Keys(want))
	got, err := s.actualSchema(ctx, db, tables)
	if err != nil {
		return nil, fmt.Errorf("read the definition of the tables: %w", err)
	}
	diff := new(schemaDiff)
	for _, t := range tables {
		name := s.cfg.prefix() + t
		if got[t] == nil {
			diff.missing = append(diff.missing, "table "+name+" is missing or not accessible")
			continue
		}
		diff.compareColumns(name, want[t].columns, got[t].columns)
		diff.compareIndexes(name, want[t], got[t], s.caps.ForcesIndexes)
	}
	return diff, nil
}

func (d *schemaDiff) compareColumns(table string, want, got map[string]columnSchema) {
	var absent []string
	for _, name := range slices.Sorted(maps.Keys(want)) {
		switch c, ok := got[name]; {
		case !ok && want[name].added:
			d.missing = append(d.missing, fmt.Sprintf("table %s has no column %s", table, name))
		case !ok:
			absent = append(absent, name)
		case typeFamily(c.typ) != typeFamily(want[name].typ):
			d.conflicts = append(d.conflicts, fmt.Sprintf("column %s.%s has type %s instead of %s", table, name, c.typ, want[name].typ))
		}
	}
	if len(absent) > 0 {
		d.conflicts = append(d.conflicts, fmt.Sprintf("table %s has no column %s (if it is not gocap's table, set Config.TablePrefix)",
			table, strings.Join(absent, ", ")))
	}
	for _, name := range slices.Sorted(maps.Keys(got)) {
		if got[name].required && !want[name].required {
			d.conflicts = append(d.conflicts, fmt.Sprintf("column %s.%s is NOT NULL and has no default", table, name))
		}
	}
}

// typeFamily gives interchangeable types the same name.
func typeFamily(typ string) string {
	switch typ = strings.ToLower(typ); typ {
	case "smallint", "int", "bigint", "int2", "int4", "int8":
		return "integer"
	case "bool":
		return "boolean"
	case "varchar":
		return "text"
	}
	return typ
}

func (d *schemaDiff) compareIndexes(table string, want, got *tableSchema, forced bool) {
	for _, key := range want.unique {
		if !slices.Contains(got.unique, key) {
			d.missing = append(d.missing, fmt.Sprintf("table %s has no unique index on (%s)", table, key))
		}
	}
	list := &d.slow
	if forced {
		list = &d.missing
	}
	for _, name := range want.indexes {
		if !slices.Contains(got.indexes, name) {
			*list = append(*list, fmt.Sprintf("table %s has no index %s", table, name))
		}
	}
}

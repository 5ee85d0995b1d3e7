package gormstore

import (
	"context"
	"database/sql"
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
	risks     []string // only some features fail with these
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
		if got[t] != nil && !s.caps.Embedded { // SQLite ignores the sizes of types
			diff.compareSizes(name, want[t].columns, got[t].columns)
		}
		if got[t] != nil {
			diff.compareNulls(s.cfg.prefix(), t, want[t].columns, got[t].columns)
		}
		if want[t].optional {
			continue
		}
		if got[t] == nil {
			diff.missing = append(diff.missing, "table "+name+" is missing or not accessible")
			continue
		}
		diff.compareColumns(name, want[t].columns, got[t].columns)
		diff.compareIndexes(name, want[t], got[t], s.caps.ForcesIndexes)
	}
	return diff, s.compareEngines(ctx, db, tables, diff)
}

// compareEngines finds tables that would keep the rows of a transaction that is rolled back.
func (s *Store) compareEngines(ctx context.Context, db dialect.Querier, tables []string, diff *schemaDiff) error {
	d, ok := s.d.(dialect.EngineLister)
	if !ok {
		return nil
	}
	return d.CatalogEngines(tables).Each(ctx, db, func(rows *sql.Rows) error {
		var table, engine string
		err := rows.Scan(&table, &engine)
		diff.conflicts = append(diff.conflicts, fmt.Sprintf("table %[1]s has the engine %[2]s, which cannot roll back (run ALTER TABLE %[1]s ENGINE=InnoDB)",
			s.cfg.prefix()+table, engine))
		return err
	})
}

func (d *schemaDiff) compareColumns(table string, want, got map[string]columnSchema) {
	var absent []string
	for _, name := range slices.Sorted(maps.Keys(want)) {
		switch c, ok := got[name]; {
		case !ok && want[name].added:
			d.missing = append(d.missing, fmt.Sprintf("table %s has no column %s", table, name))
		case !ok:
			absent = append(absent, name)
		case parseType(c.typ).family != parseType(want[name].typ).family:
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

// compareSizes finds columns that would truncate, round or refuse values.
func (d *schemaDiff) compareSizes(table string, want, got map[string]columnSchema) {
	for _, name := range slices.Sorted(maps.Keys(want)) {
		needs, has := parseType(want[name].typ), parseType(got[name].typ)
		if needs.family == "text" {
			needs.size = longestText(name)
		}
		// A longer binary column pads its values, which then match no id.
		if has.family == needs.family && (has.size < needs.size || has.family == "binary" && has.size > needs.size) {
			d.conflicts = append(d.conflicts, fmt.Sprintf("column %s.%s has type %s instead of %s, and cannot hold all its values",
				table, name, got[name].typ, want[name].typ))
		}
	}
}

func (d *schemaDiff) compareIndexes(table string, want, got *tableSchema, forced bool) {
	for _, key := range want.unique {
		if !slices.Contains(got.unique, key) {
			d.missing = append(d.missing, fmt.Sprintf("table %s has no unique index on (%s)", table, key))
		}
	}
	list := &d.slow
	hint := ""
	if forced {
		list = &d.missing
		hint = " (statements refer to it by name, so the name must stay; if it was renamed, rename it back)"
	}
	for _, name := range want.indexes {
		if !slices.Contains(got.indexes, name) {
			*list = append(*list, fmt.Sprintf("table %s has no index %s%s", table, name, hint))
		}
	}
}

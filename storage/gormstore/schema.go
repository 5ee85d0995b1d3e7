package gormstore

import (
	"context"
	"database/sql"
	"regexp"
	"slices"
	"strings"

	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// schema describes tables by their names without the prefix.
type schema map[string]*tableSchema

type tableSchema struct {
	columns  map[string]columnSchema
	indexes  []string // names, in lower case
	unique   []string // as keyName returns them
	optional bool     // the store can start without it
}

type columnSchema struct {
	typ      string
	required bool // an INSERT must give a value
	added    bool // by a later step than the one that creates the table

	nullable   bool
	hasDefault bool // other than NULL; known only from the catalog
}

func (s schema) table(name string) *tableSchema {
	if s[name] == nil {
		s[name] = &tableSchema{columns: make(map[string]columnSchema)}
	}
	return s[name]
}

// keyName identifies a unique key by its columns, in whatever order.
func keyName(columns string) string {
	return strings.Join(slices.Sorted(strings.SplitSeq(strings.ToLower(columns), ",")), ", ")
}

// The lines of a migration, with the default prefix, that define something.
var (
	tableLine  = regexp.MustCompile(`^(?:CREATE|ALTER) TABLE .*?cap_(\w+)`)
	columnLine = regexp.MustCompile(`^  (ADD COLUMN )?([a-z_]+) +(\w+(?:\(\d+\))?)`)
	keyLine    = regexp.MustCompile(`^  (?:ADD |UNIQUE )?KEY (\w+)`)
	indexLine  = regexp.MustCompile(`^(CREATE|DROP) INDEX "cap_(([a-z]+)_\w+)"`)
	hasDefault = regexp.MustCompile(`DEFAULT|GENERATED|AUTO_?INCREMENT`)
)

// expectedSchema reads columns and indexes from the migrations, so that they are
// defined in one place.
func (s *Store) expectedSchema() (schema, error) {
	d, err := newDialect(s.d.Name(), "", Config{})
	if err != nil {
		return nil, err
	}
	list, err := migrations(d)
	if err != nil {
		return nil, err
	}
	want, extra := make(schema), make(schema)
	extra.define(d.Sagas().Create(), "")
	extra.define(d.Schedules().Create(), "")
	for _, m := range list {
		if optional(m) {
			extra.define(m.Up, "")
		} else {
			want.define(m.Up, strings.ToLower(s.cfg.prefix()))
		}
	}
	for name, t := range extra {
		if len(t.columns) > 0 {
			want[name] = &tableSchema{columns: t.columns, optional: true}
		}
	}
	delete(want, "migrations") // the store can work without it
	want["published"].unique = []string{"seq", "id"}
	want["received"].unique = []string{"seq", "id", keyName("version,group_name,subscriber,name,message_id")}
	want["instances"].unique = []string{"number"}
	want["lock"].unique = []string{"name"}
	return want, nil
}

// define adds what one step creates.
func (s schema) define(step, prefix string) {
	var t *tableSchema
	for line := range strings.Lines(step) {
		if m := tableLine.FindStringSubmatch(line); m != nil {
			t = s.table(m[1])
		}
		if m := columnLine.FindStringSubmatch(line); m != nil {
			notNull := strings.Contains(strings.ReplaceAll(line, "IS NOT NULL", ""), "NOT NULL") || strings.Contains(line, "PRIMARY KEY")
			t.columns[m[2]] = columnSchema{typ: m[3], required: notNull && !hasDefault.MatchString(line), added: m[1] != "", nullable: !notNull}
		}
		if m := keyLine.FindStringSubmatch(line); m != nil {
			t.indexes = append(t.indexes, m[1])
		}
		if m := indexLine.FindStringSubmatch(line); m != nil {
			on, name := s.table(m[3]), prefix+m[2]
			on.indexes = slices.DeleteFunc(on.indexes, func(other string) bool { return other == name })
			if m[1] == "CREATE" {
				on.indexes = append(on.indexes, name)
			}
		}
	}
}

// actualSchema reads from the catalog those of the tables that exist.
func (s *Store) actualSchema(ctx context.Context, db dialect.Querier, tables []string) (schema, error) {
	got := make(schema)
	err := s.d.CatalogColumns(tables).Each(ctx, db, func(rows *sql.Rows) error {
		var table, name string
		var c columnSchema
		err := rows.Scan(&table, &name, &c.typ, &c.required, &c.nullable, &c.hasDefault)
		got.table(table).columns[strings.ToLower(name)] = c
		return err
	})
	if err != nil || len(got) == 0 {
		return got, err
	}
	return got, s.d.CatalogIndexes(tables).Each(ctx, db, func(rows *sql.Rows) error {
		var table, name, columns string
		var unique bool
		err := rows.Scan(&table, &name, &unique, &columns)
		if t := got[table]; t != nil {
			t.indexes = append(t.indexes, strings.ToLower(name))
			if unique {
				t.unique = append(t.unique, keyName(columns))
			}
		}
		return err
	})
}

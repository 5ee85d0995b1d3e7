package gormtracker

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/capbus/gocap/internal/sqltx/database/mysqltx"
)

// Migrate creates the table, or verifies an existing one and names what is wrong with
// it. A user without DDL rights needs the table to exist: Schema returns its SQL.
// Several instances may call Migrate at once.
func (t *Tracker) Migrate(ctx context.Context) error {
	if t.err != nil {
		return t.err
	}
	if err := t.migrate(ctx); err != nil {
		return fmt.Errorf("gormtracker: migrate: %w", err)
	}
	return nil
}

func (t *Tracker) migrate(ctx context.Context) error {
	d, err := t.resolve(ctx)
	if err != nil {
		return err
	}
	columns, err := t.readColumns(ctx, d)
	if err == nil && len(columns) == 0 {
		var failed error
		for _, q := range slices.Concat([]string{d.createSchema}, d.create) {
			if q != "" {
				_, err := t.pool.ExecContext(ctx, q)
				failed = errors.Join(failed, err) // harmless if the schema exists, or another instance was faster
			}
		}
		if columns, err = t.readColumns(ctx, d); failed != nil && len(columns) == 0 {
			return fmt.Errorf("creating the table failed: %w; if this user lacks DDL rights, run the SQL of gormtracker.Schema as one that has them", failed)
		}
	}
	if err == nil {
		err = d.compare(columns)
	}
	if err == nil {
		d, err = t.resolve(ctx) // the table may be new
	}
	if err != nil {
		return err
	}
	t.found.verified.Store(new(time.Now()))
	if _, err := t.inspectServer(ctx); err != nil { // a call in the caller's transaction cannot use the pool for that
		return err
	}
	_, err = t.pool.ExecContext(ctx, d.check) // the catalog also lists tables that this user cannot read
	return err
}

func (d *dialect) compare(columns []column) error {
	if diff := d.differences(columns); len(diff) > 0 {
		return fmt.Errorf("table %s %s; repair it to match gormtracker.Schema, or choose another Config.TablePrefix",
			d.table, strings.Join(diff, ", "))
	}
	if len(columns) > 0 && columns[0].unlogged {
		return fmt.Errorf("a crash or a failover empties an UNLOGGED table, and effects would then repeat; run `ALTER TABLE %s SET LOGGED`", d.table)
	}
	return nil
}

// column is a row of dialect.describe.
type column struct {
	name, dataType string
	mandatory      bool // NOT NULL without a default
	unique         bool // has a unique key of its own
	transactional  bool // of the table
	unlogged       bool // of the table
}

// readColumns returns none if the table does not exist.
func (t *Tracker) readColumns(ctx context.Context, d *dialect) ([]column, error) {
	rows, err := t.pool.QueryContext(mysqltx.WithProtocol(ctx, mysqltx.AsText), d.describe, d.describeArgs...)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	var columns []column
	for rows.Next() {
		var c column
		if err := rows.Scan(&c.name, &c.dataType, &c.mandatory, &c.unique, &c.transactional, &c.unlogged); err != nil {
			return nil, err
		}
		columns = append(columns, c)
	}
	return columns, rows.Err()
}

// requiredColumn lists the types that work, the one of Schema first. Without types, any does.
type requiredColumn struct {
	name  string
	types []string
}

// differences lists what would make the tracker fail or, worse, run an effect twice:
// without the unique key, MySQL accepts every key as new.
func (d *dialect) differences(columns []column) []string {
	var diff []string
	for _, want := range d.columns {
		i := slices.IndexFunc(columns, func(c column) bool { return c.name == want.name })
		switch {
		case i < 0:
			diff = append(diff, "lacks column "+want.name)
		case len(want.types) > 0 && !slices.Contains(want.types, columns[i].dataType):
			diff = append(diff, fmt.Sprintf("has column %s of type %s instead of %s", want.name, columns[i].dataType, want.types[0]))
		case want.name == "key_hash" && !columns[i].unique:
			diff = append(diff, "lacks primary key (key_hash)")
		}
	}
	for _, c := range columns {
		if c.mandatory && c.name != "key_hash" && c.name != "added_at" {
			diff = append(diff, "lacks a default for column "+c.name)
		}
	}
	if len(columns) > 0 && !columns[0].transactional {
		diff = append(diff, "lacks a transactional engine")
	}
	return diff
}

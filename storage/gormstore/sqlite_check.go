package gormstore

import (
	"context"
	"errors"
	"strconv"
	"time"
)

// catalog puts t(name, prefixed) before a query.
func (d *sqlite) catalog(tables []string, text string) query {
	var args []any
	for _, t := range tables {
		args = append(args, t, d.fill("{prefix}")+t)
	}
	return query{`WITH t(name, prefixed) AS (VALUES ` + tuples(len(tables), `(?,?)`) + `) ` + text, args}
}

func (d *sqlite) catalogColumns(tables []string) query {
	return d.catalog(tables, `SELECT t.name, c.name, c.type, c."notnull" AND c.dflt_value IS NULL AND c.pk = 0`+
		` FROM t, pragma_table_info(t.prefixed) AS c`)
}

// catalogIndexes adds the primary key, which has no index when it is the rowid.
func (d *sqlite) catalogIndexes(tables []string) query {
	return d.catalog(tables, `SELECT t.name, i.name, i."unique" AND NOT i.partial,`+
		` (SELECT group_concat(coalesce(c.name, '')) FROM pragma_index_info(i.name) AS c) FROM t, pragma_index_list(t.prefixed) AS i`+
		` UNION ALL SELECT t.name, '', 1,`+
		` (SELECT coalesce(group_concat(c.name), '') FROM pragma_table_info(t.prefixed) AS c WHERE c.pk > 0) FROM t`)
}

// writerWait is how long checkWritable waits for a connection that is in use.
const writerWait = 250 * time.Millisecond

// checkWritable does not wait for other writers. SQLite reports a read-only
// database before it tries to lock it, so a busy one is writable.
func (d *sqlite) checkWritable(ctx context.Context, s *Store) (err error) {
	wait, cancel := context.WithTimeout(ctx, writerWait)
	defer cancel()
	c, release, err := s.session(wait)
	if err != nil {
		if wait.Err() != nil || d.transient(err) {
			return ctx.Err()
		}
		return err
	}
	defer func() { err = errors.Join(err, release()) }()
	ctx = context.WithoutCancel(ctx) // nothing below waits, and the timeout must be restored
	var timeout int
	if err := c.QueryRowContext(ctx, `PRAGMA busy_timeout`).Scan(&timeout); err != nil {
		return err
	}
	if _, err := c.ExecContext(ctx, `PRAGMA busy_timeout = 0`); err != nil {
		return err
	}
	if _, err = d.lock().exec(ctx, c); d.transient(err) {
		err = nil
	}
	_, restore := c.ExecContext(ctx, `PRAGMA busy_timeout = `+strconv.Itoa(timeout))
	return errors.Join(err, restore)
}

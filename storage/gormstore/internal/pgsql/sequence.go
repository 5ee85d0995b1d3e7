package pgsql

import (
	"context"
	"database/sql"
	"fmt"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

var _ dialect.Sequencer = (*postgres)(nil)

// sequenceIdentity is that of the table in $1. A restarted or restored sequence has a new file.
const sequenceIdentity = `concat_ws(' ', extract(epoch FROM pg_postmaster_start_time()), pg_relation_filepath(pg_get_serial_sequence($1::text, 'seq')))`

func (d *postgres) SequenceIdentity(b storage.Box) dialect.Query {
	return d.replanned(`SELECT `+sequenceIdentity, pgArgs{[]any{d.table(b)}})
}

// SameSequence may run in the application's transaction, and so in its driver's query mode.
func (d *postgres) SameSequence(b storage.Box, identity string) dialect.Query {
	return dialect.SQL(`SELECT 1 WHERE `+sequenceIdentity+` = $2::text`, d.table(b), identity)
}

func (d *postgres) SequenceIntact(b storage.Box, identity string) dialect.Query {
	return d.replanned(`SELECT 1 FROM pg_get_serial_sequence($1::text, 'seq') AS name WHERE `+sequenceIdentity+` = $2::text`+
		` AND CASE WHEN has_sequence_privilege(name, 'SELECT')`+
		` THEN coalesce(pg_sequence_last_value(name::regclass), 0) >= (SELECT coalesce(max(seq), 0) FROM `+d.table(b)+`) ELSE true END`,
		pgArgs{[]any{d.table(b), identity}})
}

func (d *postgres) SequenceBehind(ctx context.Context, db dialect.Pool, b storage.Box) (func(context.Context) error, error) {
	table := d.table(b)
	highest := `(SELECT coalesce(max(seq), 0) FROM ` + table + `)`
	var name string // quoted by the server
	var last int64
	var readable, writable, cached bool
	err := d.replanned(`SELECT name, `+highest+`, has_sequence_privilege(name, 'SELECT'), has_sequence_privilege(name, 'UPDATE'), seqcache > 1`+
		` FROM pg_get_serial_sequence($1::text, 'seq') AS name JOIN pg_catalog.pg_sequence ON seqrelid = name::regclass`, pgArgs{[]any{table}}).
		Each(ctx, db, func(rows *sql.Rows) error { return rows.Scan(&name, &last, &readable, &writable, &cached) })
	if err != nil || last == 0 {
		return nil, err
	}
	upcoming := `SELECT last_value + is_called::int FROM ` + name
	var next []int64
	switch {
	case readable:
		next, err = dialect.ReadAll[int64](ctx, db, d.replanned(upcoming, pgArgs{}))
	case !cached: // a value from a session's cache says nothing about the sequence
		next, err = d.drawSeq(ctx, db, b)
	}
	if err != nil || len(next) == 0 || next[0] > last {
		return nil, err
	}
	return func(ctx context.Context) error {
		if !readable || !writable {
			return fmt.Errorf("%w: sequence %s is behind the rows of %s; have its owner run SELECT setval('%s', %s)", dialect.ErrSchema, name, table, name, highest)
		}
		return d.WithMigrationLock(ctx, db, func(ctx context.Context, tx dialect.Conn) error {
			// Without the lock, concurrent inserts could pass the value before it is set.
			if _, err := tx.ExecContext(ctx, `LOCK TABLE `+table+` IN EXCLUSIVE MODE`); err != nil {
				return err
			}
			_, err := tx.ExecContext(ctx, `SELECT setval($1::text::regclass, `+highest+`) WHERE (`+upcoming+`) <= `+highest, name)
			return err
		})
	}, nil
}

// drawSeq learns the next seq without a privilege on the sequence, by inserting a
// row and rolling it back. It returns 0 if that seq is taken, and nothing if the
// server refuses the row, as a constraint of the application may.
func (d *postgres) drawSeq(ctx context.Context, db dialect.Pool, b storage.Box) ([]int64, error) {
	tx, err := db.Begin(ctx)
	if err != nil {
		return nil, err
	}
	defer tx.Rollback() //nolint:errcheck // the row is never committed
	columns, values := `id, added_at, updated_at, status, version, name, headers, body`, `gen_random_uuid(), now(), now(), 0, '', '', '', ''`
	if b == storage.Inbox {
		columns += `, group_name, subscriber, message_id`
		values += `, '', '', uuid_send(gen_random_uuid())`
	}
	next, err := dialect.ReadAll[int64](ctx, tx, d.replanned(`WITH drawn AS (INSERT INTO `+d.table(b)+` (`+columns+`) VALUES (`+values+
		`) ON CONFLICT (seq) DO NOTHING RETURNING seq) SELECT coalesce(max(seq), 0) FROM drawn`, pgArgs{}))
	if d.IsServerError(err) {
		return nil, nil
	}
	return next, err
}

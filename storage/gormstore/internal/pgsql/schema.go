package pgsql

import (
	"context"
	"embed"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// pgOldest is the oldest release in the form of server_version_num.
const pgOldest = 130000

// CheckServer refuses a server that is too old, and an encoding, of the database or
// of the connection, that has not all texts or changes them on their way.
func (d *postgres) CheckServer(ctx context.Context, db dialect.RowQuerier) error {
	var version int
	var encoding, client, output string
	err := db.QueryRowContext(ctx, `SELECT current_setting('server_version_num')::int, current_setting('server_encoding'),`+
		` current_setting('client_encoding'), current_setting('bytea_output')`).Scan(&version, &encoding, &client, &output)
	switch {
	case err != nil:
		return err
	case version < pgOldest:
		return fmt.Errorf("the server is PostgreSQL %d; 13 or later is needed", version/10000)
	case encoding != "UTF8":
		return fmt.Errorf("the encoding of the database is %s; it must be UTF8", encoding)
	case client != "UTF8":
		return fmt.Errorf("the encoding of the connection, client_encoding, is %s; it must be UTF8", client)
	case output != "hex" && d.unprepared != nil:
		// What is not prepared may be answered as text, of which pgx reads this form.
		return fmt.Errorf("bytea_output is %s; add bytea_output=hex to the DSN", output)
	}
	return nil
}

// CheckQueries: with LIMIT 0 nothing is read, whatever the planner thinks of a table.
func (d *postgres) CheckQueries() []dialect.Query {
	return []dialect.Query{
		dialect.SQL(`SELECT ` + pgColumns(storage.Outbox) + `, updated_at FROM ` + d.published + ` LIMIT 0`),
		dialect.SQL(`SELECT ` + pgColumns(storage.Inbox) + `, updated_at FROM ` + d.received + ` LIMIT 0`),
		dialect.SQL(`SELECT ` + dialect.InstanceColumns + ` FROM ` + d.instances + ` LIMIT 0`),
		dialect.SQL(`SELECT ` + dialect.LockColumns + ` FROM ` + d.locks + ` LIMIT 0`),
	}
}

// WithMigrationLock disables the session's timeouts, which would abort a long index
// build on every start. After a lock timeout it rolls back to a savepoint, which
// releases table locks but keeps the advisory lock.
func (d *postgres) WithMigrationLock(ctx context.Context, db dialect.Pool, f func(ctx context.Context, db dialect.Conn) error) error {
	const unlimited = `SELECT set_config('lock_timeout', '0', true), set_config('statement_timeout', '0', true),` +
		` set_config('idle_in_transaction_session_timeout', '0', true)`
	return db.InTx(ctx, func(ctx context.Context, tx dialect.Conn) error {
		for _, q := range []dialect.Query{
			dialect.SQL(unlimited), d.advisory("migrate"),
			dialect.SQL(`SELECT set_config('lock_timeout', $1::text, true)`, strconv.FormatInt(dialect.MigrationLockWait.Milliseconds(), 10)),
		} {
			if _, err := q.Exec(ctx, tx); err != nil {
				return err
			}
		}
		return dialect.RetryMigration(ctx, d, func() error {
			if _, err := tx.ExecContext(ctx, `SAVEPOINT cap_step`); err != nil {
				return err
			}
			err := f(ctx, tx)
			if err != nil && ctx.Err() == nil {
				if _, undo := tx.ExecContext(ctx, `ROLLBACK TO SAVEPOINT cap_step`); undo != nil {
					return errors.Join(undo, err)
				}
			}
			return err
		})
	})
}

func (d *postgres) makeMigrated() string {
	return `CREATE TABLE IF NOT EXISTS ` + d.migrated +
		` (number integer PRIMARY KEY, name text NOT NULL, oldest integer NOT NULL, applied_at timestamptz NOT NULL)`
}

// HasMigrationTable reads pg_class, which refreshes the catalog cache. With
// to_regclass alone, a session that waited for another's migration would miss the new
// table.
func (d *postgres) HasMigrationTable() dialect.Query {
	return dialect.SQL(`SELECT count(*) FROM pg_catalog.pg_class WHERE oid = to_regclass($1::text)`, d.migrated)
}

func (d *postgres) Applied() dialect.Query {
	return dialect.SQL(`SELECT number, name, oldest FROM ` + d.migrated)
}

func (d *postgres) RecordMigration(number int, name string, oldest int) string {
	return d.makeMigrated() + ";\n" + fmt.Sprintf(`INSERT INTO %s (number, name, oldest, applied_at) VALUES (%d, '%s', %d, %s);`,
		d.migrated, number, name, oldest, pgClock) + "\n"
}

func (d *postgres) ForgetMigration(number int) string {
	return fmt.Sprintf(`DELETE FROM %s WHERE number = %d;`, d.migrated, number) + "\n"
}

func (d *postgres) Expand(text string) string {
	return strings.NewReplacer("{prefix}", d.prefix, "{schema}", d.schema).Replace(text)
}

//go:embed migrations
var migrations embed.FS

func (d *postgres) MigrationFiles() embed.FS { return migrations }

// pgTables joins the names in $2 with their tables, found as a statement would find
// them. $1 is what precedes a name, including the opening quote.
const pgTables = ` FROM unnest($2::text[]) AS t(name) JOIN pg_catalog.pg_class AS c ON c.oid = to_regclass($1::text || t.name || '"')`

// CatalogColumns requires no value where a trigger may supply it.
func (d *postgres) CatalogColumns(tables []string) dialect.Query {
	return d.cached(`SELECT t.name, a.attname::text, (SELECT typname::text FROM pg_catalog.pg_type WHERE oid = a.atttypid),`+
		` a.attnotnull AND NOT a.atthasdef AND a.attidentity = '' AND NOT c.relhastriggers`+pgTables+
		` JOIN pg_catalog.pg_attribute AS a ON a.attrelid = c.oid WHERE a.attnum > 0 AND NOT a.attisdropped`, d.catalogArgs(tables))
}

func (d *postgres) CatalogIndexes(tables []string) dialect.Query {
	return d.cached(`SELECT t.name, (SELECT relname::text FROM pg_catalog.pg_class WHERE oid = i.indexrelid),`+
		` i.indisunique AND i.indimmediate AND i.indpred IS NULL AND i.indexprs IS NULL,`+
		` (SELECT coalesce(string_agg(attname::text, ','), '') FROM pg_catalog.pg_attribute`+
		` WHERE attrelid = c.oid AND attnum = ANY((i.indkey::int2[])[0:i.indnkeyatts - 1]))`+pgTables+
		` JOIN pg_catalog.pg_index AS i ON i.indrelid = c.oid WHERE i.indisvalid`, d.catalogArgs(tables))
}

func (d *postgres) catalogArgs(tables []string) pgArgs {
	return pgArgs{[]any{d.schema + `"` + d.prefix, pgArray(tables)}}
}

// CheckWritable inserts no rows into the outbox, which needs what Publish needs.
// Unlike reading a setting, the refusal also makes
// the pool of package postgres reconnect, which finds the primary after a failover.
func (d *postgres) CheckWritable(ctx context.Context, db dialect.Pool) error {
	_, err := d.replanned(`INSERT INTO `+d.published+` (status) SELECT 0 WHERE false`, pgArgs{}).Exec(ctx, db)
	return err
}

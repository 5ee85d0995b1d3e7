package gormtracker

import (
	"cmp"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/capbus/gocap/internal/sqltx/database/dberror"
	"github.com/capbus/gocap/internal/sqltx/database/durable"
	"github.com/capbus/gocap/internal/sqltx/database/pgstandby"
)

// dialect is the SQL of one database. Keys are kept as their SHA-256, in a binary
// column: they have any length, and no collation takes two for one.
type dialect struct {
	table   string // quoted, with its schema
	columns []requiredColumn
	// describe selects the fields of column for each column of the table.
	describe     string
	describeArgs []any

	// locate selects the schema in which the connection finds the table; no row or NULL if
	// there is none. It is empty where names cannot change their meaning.
	locate     string
	locateArgs []any
	// shadowed, if set, has a row if the session finds another table under the name, and that
	// table has been written to. Its arguments are name and table.
	shadowed string
	name     string // quoted, without the schema
	// lenient: a statement succeeds even if the table lacks what Migrate verifies.
	lenient bool

	createSchema string   // if set, it runs before create
	create       []string // statements that make the table
	check        string   // an error if the table cannot be used

	// take inserts a key. It waits for a transaction that has inserted it and not
	// ended, and changes one row if the key is new. It never fails because the key
	// is there: in PostgreSQL that would end the caller's transaction.
	take   string
	seen   string
	forget string // deletes a key
	// purge deletes up to a number of keys that are older than an age.
	purge string

	args func(hash []byte) []any   // of take
	age  func(d time.Duration) any // for purge
	// uncancelled: a statement that is interrupted makes the database roll the
	// transaction back behind the back of database/sql.
	uncancelled bool
	// flagsStandby: take counts, and seen selects, 2 for an existing key that a synchronous standby may lack.
	flagsStandby bool
}

func justHash(hash []byte) []any { return []any{hash} }

// microseconds is the moment by the clock of MySQL and MariaDB, in UTC whatever
// the session says.
const microseconds = "TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6))"

func newDialect(name string, c Config) (*dialect, error) {
	table := cmp.Or(c.TablePrefix, DefaultPrefix) + "processed"
	quote := `"`
	if name == "mysql" {
		quote = "`"
	}
	bare, schema := quote+table+quote, quote+strings.ReplaceAll(c.Schema, quote, quote+quote)+quote
	where := bare
	if c.Schema != "" {
		where = schema + "." + bare
	}
	index := quote + table + "_added" + quote
	fill := strings.NewReplacer("{table}", where, "{index}", index, "{now}", microseconds).Replace
	var d *dialect
	switch name {
	case "postgres":
		d = postgres()
		d.describeArgs = []any{where}
		if c.Schema != "" {
			d.createSchema = "CREATE SCHEMA IF NOT EXISTS " + schema
		}
	case "mysql":
		d = mysql()
		d.describeArgs = slices.Repeat([]any{sql.NullString{String: c.Schema, Valid: c.Schema != ""}, table}, 3)
	case "sqlite":
		if c.Schema != "" {
			return nil, errors.New("gormtracker: SQLite has no schemas; Config.Schema must be empty")
		}
		d = sqlite()
		d.describeArgs = []any{table, table}
	default:
		return nil, fmt.Errorf("gormtracker: unknown dialect %q; use sqlite, postgres or mysql", name)
	}
	d.table = where
	d.name = bare
	if c.Schema != "" {
		d.locate = ""
	}
	for _, text := range []*string{&d.locate, &d.check, &d.take, &d.seen, &d.forget, &d.purge} {
		*text = fill(*text)
	}
	for i := range d.create {
		d.create[i] = fill(d.create[i])
	}
	return d, nil
}

// inDatabase returns the MySQL dialect for the database of the DSN, because a USE outlasts its
// transaction on a pooled connection. Behind a proxy, that name may be an alias.
func inDatabase(database string, c Config) *dialect {
	c.Schema = database
	d, _ := newDialect("mysql", c) // the name is known
	d.locate = "SELECT COALESCE((SELECT MIN(schema_name) FROM information_schema.schemata WHERE schema_name = ?), DATABASE()) LIMIT 1"
	d.locateArgs = []any{database}
	return d
}

func postgres() *dialect {
	return &dialect{
		columns: []requiredColumn{{"key_hash", []string{"bytea"}}, {"added_at", []string{"timestamptz", "timestamp"}}},
		describe: `SELECT attname::text, typname::text, attnotnull AND NOT atthasdef AND attidentity = '',
	EXISTS (SELECT FROM pg_catalog.pg_index WHERE indrelid = attrelid AND indnkeyatts = 1 AND indkey[0] = attnum
		AND indisunique AND indisvalid AND indimmediate AND indpred IS NULL), true,
	EXISTS (SELECT FROM pg_catalog.pg_class c WHERE c.oid = attrelid AND relpersistence = 'u')
	FROM pg_catalog.pg_attribute JOIN pg_catalog.pg_type t ON t.oid = atttypid
	WHERE attrelid = pg_catalog.to_regclass($1) AND attnum > 0 AND NOT attisdropped`,
		locate: `SELECT nspname::text FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
	WHERE c.oid = pg_catalog.to_regclass('{table}')`,
		shadowed: `SELECT 1 WHERE pg_catalog.to_regclass($1) <> pg_catalog.to_regclass($2)
	AND pg_catalog.pg_relation_size(pg_catalog.to_regclass($1)) > 0`,
		create: []string{
			"CREATE TABLE IF NOT EXISTS {table} (\n\tkey_hash bytea PRIMARY KEY,\n\tadded_at timestamptz NOT NULL\n)",
			"CREATE INDEX IF NOT EXISTS {index} ON {table} (added_at)",
		},
		check: "SELECT key_hash, added_at FROM {table} LIMIT 0",
		take: pgstandby.FlagSkipped("INSERT INTO {table} (key_hash, added_at) VALUES ($1, CASE WHEN "+durable.Postgres+" THEN clock_timestamp() END)"+
			" ON CONFLICT (key_hash) DO NOTHING", 1),
		seen:   "SELECT 1 + " + pgstandby.Configured + "::int FROM {table} WHERE key_hash = $1",
		forget: "DELETE FROM {table} WHERE key_hash = $1",
		purge: "DELETE FROM {table} WHERE key_hash IN (SELECT key_hash FROM {table} " +
			"WHERE added_at < statement_timestamp() - make_interval(secs => $1) " +
			"ORDER BY added_at LIMIT $2 FOR UPDATE SKIP LOCKED)",
		args: justHash,
		age:  func(d time.Duration) any { return d.Seconds() },

		flagsStandby: true,
	}
}

// mysql counts repeats, because that distinguishes a new row (1 changed) from an old one
// (2) whatever the DSN says about found rows; and unlike INSERT IGNORE it ignores
// no other error.
func mysql() *dialect {
	const ofTable = " WHERE table_schema = COALESCE(?, DATABASE()) AND table_name = ?"
	return &dialect{
		columns: []requiredColumn{{"key_hash", []string{"binary(32)", "varbinary"}}, {"added_at", []string{"bigint"}}, {"repeats", []string{"bigint"}}},
		locate:  "SELECT DATABASE() LIMIT 1",
		lenient: true,
		describe: `SELECT LOWER(column_name), IF(data_type = 'binary' OR character_maximum_length < 32, column_type, data_type),
	is_nullable = 'NO' AND column_default IS NULL AND extra NOT LIKE '%auto_increment%' AND extra NOT LIKE '%GENERATED%',
	COALESCE(column_name IN (SELECT MIN(column_name) FROM information_schema.statistics` + ofTable + `
		AND non_unique = 0 GROUP BY index_name HAVING COUNT(*) = 1 AND COALESCE(MIN(sub_part), 32) >= 32), 0),
	EXISTS (SELECT 1 FROM information_schema.tables` + ofTable + `
		AND engine IN (SELECT engine FROM information_schema.engines WHERE transactions = 'YES')), 0
	FROM information_schema.columns` + ofTable + ` LIMIT 4096`,
		create: []string{
			"CREATE TABLE IF NOT EXISTS {table} (\n\tkey_hash BINARY(32) NOT NULL PRIMARY KEY,\n\tadded_at BIGINT NOT NULL,\n" +
				"\trepeats BIGINT NOT NULL DEFAULT 0,\n\tKEY {index} (added_at)\n) ENGINE=InnoDB",
		},
		check:  "SELECT key_hash, added_at, repeats FROM {table} LIMIT 0",
		take:   "INSERT INTO {table} (key_hash, added_at) VALUES (?, {now}) ON DUPLICATE KEY UPDATE repeats = repeats + 1",
		seen:   "SELECT 1 FROM {table} WHERE key_hash = ?",
		forget: "DELETE FROM {table} WHERE key_hash = ?",
		purge:  "DELETE FROM {table} WHERE added_at < {now} - ? ORDER BY added_at LIMIT ?",
		args:   justHash,
		age:    func(d time.Duration) any { return d.Microseconds() },
	}
}

func sqlite() *dialect {
	return &dialect{
		columns: []requiredColumn{{"key_hash", nil}, {"added_at", nil}},
		describe: `SELECT lower(c.name), c.type, c."notnull" AND c.dflt_value IS NULL AND c.pk = 0,
	EXISTS (SELECT 1 FROM pragma_index_list(?) l WHERE l."unique" AND NOT l.partial
		AND (SELECT group_concat(i.name) FROM pragma_index_info(l.name) i) = c.name), 1, 0
	FROM pragma_table_info(?) c`,
		create: []string{
			"CREATE TABLE IF NOT EXISTS {table} (\n\tkey_hash BLOB NOT NULL PRIMARY KEY,\n\tadded_at INTEGER NOT NULL\n)",
			"CREATE INDEX IF NOT EXISTS {index} ON {table} (added_at)",
		},
		check:       "SELECT key_hash, added_at FROM {table} LIMIT 0",
		take:        "INSERT INTO {table} (key_hash, added_at) VALUES (?, ?) ON CONFLICT (key_hash) DO NOTHING",
		seen:        "SELECT 1 FROM {table} WHERE key_hash = ?",
		forget:      "DELETE FROM {table} WHERE key_hash = ?",
		purge:       "DELETE FROM {table} WHERE key_hash IN (SELECT key_hash FROM {table} WHERE added_at < ? ORDER BY added_at LIMIT ?)",
		args:        func(hash []byte) []any { return []any{hash, time.Now().UnixMicro()} },
		age:         func(d time.Duration) any { return time.Now().Add(-d).UnixMicro() },
		uncancelled: true,
	}
}

// isContended finds in the error of an insert that others want the same key: a
// lock was waited for too long, or by several that wait for each other, as after
// a rollback in MySQL. SQLSTATEs 55P03, 40P01 and 40001 of PostgreSQL, 1020, 1205
// and 1213 of MySQL and MariaDB.
func isContended(err error) bool {
	number, _, _ := dberror.MySQL(err)
	return slices.Contains([]string{"55P03", "40P01", "40001"}, dberror.Postgres(err)) || slices.Contains([]uint64{1020, 1205, 1213}, number)
}

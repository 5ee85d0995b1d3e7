package sqlqueue

import (
	"context"
	"database/sql"
	"errors"
	"hash/fnv"
	"slices"
	"strconv"
	"strings"

	"github.com/capbus/gocap/internal/sqltx/database/durable"
)

// postgresRandom is a new generation. A counter could repeat a cached value after a
// restore or failover.
const postgresRandom = `(pg_catalog.random() * 9e15)::bigint`

// postgresLockTimeout limits the wait for a table lock, because every other statement on
// the table queues behind the request. It is long enough for autovacuum to give way.
const postgresLockTimeout = `SET LOCAL lock_timeout = '1200ms'`

// errEncoding: topics are compared as the bytes that they were sent as.
var errEncoding = &serverError{"the database must have encoding UTF8"}

func (p *postgres) checkServer(ctx context.Context) error {
	utf8, err := p.column(ctx, `SELECT (pg_catalog.current_setting('server_encoding') = 'UTF8')::int`)
	if err != nil {
		return err
	}
	if utf8[0] == 0 {
		return errEncoding
	}
	return p.checkDurability(ctx)
}

func (p *postgres) checkDurability(ctx context.Context) error {
	if p.cfg.AllowLoss {
		return nil
	}
	const messages = `pg_catalog.to_regclass($1::text)`
	const others = `pg_catalog.to_regclass($2::text), pg_catalog.to_regclass($3::text), pg_catalog.to_regclass($4::text)`
	var needed durable.Repairs
	err := p.each(ctx, func(scan func(...any) error) error { return scan(&needed.LogTables, &needed.UncacheSequences) },
		`SELECT `+durable.PostgresRepairs(messages+`, `+others, messages), p.tables.messages, p.tables.deliveries, p.tables.groups, p.tables.bindings)
	if faults := needed.Faults(); len(faults) > 0 {
		return &serverError{durable.Refusal(strings.Join(faults, "; ")).Error()}
	}
	return err
}

func (p *postgres) schemaQuery() (string, []any) {
	return `SELECT COALESCE((SELECT n.nspname FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
	WHERE c.relname = $1::text AND pg_catalog.pg_table_is_visible(c.oid)), pg_catalog.current_schema())::text`, []any{p.tables.prefix + "state"}
}

func (*postgres) required() catalog {
	const timestamp = " timestamp with time zone"
	return catalog{
		"messages": {
			"column seq bigint", "column topic text", "column message_id text", "column headers bytea", "column body bytea",
			"column groups bigint[]", "column added_at" + timestamp, "default for seq", "default for added_at", "unique key (seq)",
		},
		"groups": {
			"column id bigint", "column version text", "column name text", "column ordered boolean",
			"unique key (id)", "unique key (version,name)",
		},
		"bindings":  {"column group_id bigint", "column pattern text", "unique key (group_id,pattern)"},
		"receivers": {"column id bigint", "column group_id bigint", "column lives_until" + timestamp, "default for id", "unique key (id)"},
		"deliveries": {
			"column group_id bigint", "column seq bigint", "column size integer", "column receiver bigint", "column due_at" + timestamp,
			"unique key (group_id,seq)",
		},
		"state": {"column generation bigint"},
	}
}

func (p *postgres) catalogQuery(names []string) (string, []any) {
	return `SELECT c.relname::text, property FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace, LATERAL (
	SELECT unnest(ARRAY['column ' || attname || ' ' || pg_catalog.format_type(atttypid, atttypmod), CASE
		WHEN atthasdef OR attidentity <> '' THEN 'default for ' || attname WHEN attnotnull THEN '` + mandatory + `column ' || attname END])
	FROM pg_catalog.pg_attribute WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped
	UNION ALL
	SELECT unnest(ARRAY[CASE WHEN indisprimary THEN 'primary key' END, 'unique key (' || (
		SELECT string_agg(attname, ',' ORDER BY array_position(indkey::int2[], attnum))
		FROM pg_catalog.pg_attribute WHERE attrelid = c.oid AND attnum = ANY (indkey)) || ')'])
	FROM pg_catalog.pg_index WHERE indrelid = c.oid AND indisunique AND indisvalid AND indpred IS NULL
) p(property) WHERE property IS NOT NULL AND c.relname = ANY ($1::text[]::name[]) AND ` + p.tables.inSchema(), []any{names}
}

func (*postgres) canCreate(found catalog) bool { return len(found) == 0 }

func (p *postgres) create(ctx context.Context) error {
	return p.script(ctx, p.tables.postgresSetup(p.cfg.postgresCreateSchema()))
}

// postgresCreateSchema looks first, because CREATE SCHEMA IF NOT EXISTS needs the CREATE
// privilege on the database even if the schema exists.
func (c Config) postgresCreateSchema() string {
	if c.Schema == "" {
		return ""
	}
	return `IF NOT EXISTS (SELECT FROM pg_catalog.pg_namespace WHERE nspname = ` + postgresLiteral(c.Schema) + `) THEN
	BEGIN
		CREATE SCHEMA ` + c.quote(c.Schema) + `;
	EXCEPTION WHEN duplicate_schema OR unique_violation THEN
		NULL; -- another user of the schema has just created it
	END;
END IF;
`
}

// postgresLiteral quotes text, whatever standard_conforming_strings is.
func postgresLiteral(s string) string {
	return `E'` + strings.NewReplacer(`\`, `\\`, `'`, `''`).Replace(s) + `'`
}

// migrate adds the primary key that the state table lacked in the first release. Only
// logical replication needs it, so a role that may not alter the table carries on.
func (p *postgres) migrate(ctx context.Context, found catalog) {
	if slices.Contains(found["state"], "primary key") {
		return
	}
	err := errors.New("Config.SkipSetup is set")
	if !p.cfg.SkipSetup {
		ctx, cancel := context.WithTimeout(ctx, p.cfg.RequestTimeout/2) // leaves time for the rest of setUp
		defer cancel()
		err = p.script(ctx, postgresLockTimeout+"; "+p.tables.postgresAddStateKey())
	}
	const multiplePrimaryKeys = "42P16" // another instance was faster
	if err != nil && p.cfg.Driver.Code(err) != multiplePrimaryKeys {
		p.warnNoKey.Do(func() {
			p.cfg.Logger.WarnContext(ctx, "queue state table has no primary key, which logical replication needs",
				"transport", "sqlqueue", "sql", p.tables.postgresAddStateKey(), "err", err)
		})
	}
}

func (p *postgres) restoreState(ctx context.Context) error {
	t := p.tables
	return p.script(ctx, `DO $gocap$
BEGIN
PERFORM pg_catalog.pg_advisory_xact_lock(`+t.lockKey()+`);
IF (SELECT count(*) FROM `+t.state+`) > 1 THEN
	DELETE FROM `+t.state+`;
END IF;
INSERT INTO `+t.state+` (generation) SELECT `+postgresRandom+` WHERE NOT EXISTS (SELECT FROM `+t.state+`);
END
$gocap$`)
}

// script runs statements at READ COMMITTED, so that after waiting for a lock they see
// what its holder has committed.
func (p *postgres) script(ctx context.Context, text string) error {
	return p.inTx(ctx, func(ctx context.Context, tx *sql.Tx) error {
		_, err := tx.ExecContext(ctx, text)
		return err
	})
}

// postgresAddStateKey uses the existing column, so that logical replicas see the same row as before.
func (t tables) postgresAddStateKey() string {
	return `ALTER TABLE ` + t.state + ` ADD PRIMARY KEY (generation)`
}

// postgresSetup is one statement, because each is prepared and run by itself: the
// lock and the tables belong to one transaction. It creates the tables of the
// first release unless they exist, and then applies what has been added since.
//
// A row of deliveries is changed once, when a receiver takes it: no index has a
// column that changes, and there is free space on the page, so that this touches no
// index. The bodies stand elsewhere and are never changed.
func (t tables) postgresSetup(createSchema string) string {
	return `DO $gocap$
BEGIN
PERFORM pg_catalog.pg_advisory_xact_lock(` + t.lockKey() + `);
` + createSchema + `IF NOT EXISTS (SELECT FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
	WHERE c.relname = '` + t.prefix + `state' AND ` + t.inSchema() + `) THEN
CREATE TABLE ` + t.messages + ` (
	seq bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
	topic text COLLATE "C" NOT NULL,
	message_id text COLLATE "C" NOT NULL,
	headers bytea NOT NULL,
	body bytea NOT NULL,
	groups bigint[] NOT NULL,
	added_at timestamptz NOT NULL DEFAULT clock_timestamp()
) WITH (autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_insert_scale_factor = 0.2);
CREATE TABLE ` + t.groups + ` (
	id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
	version text COLLATE "C" NOT NULL,
	name text COLLATE "C" NOT NULL,
	ordered boolean NOT NULL,
	UNIQUE (version, name)
);
CREATE TABLE ` + t.bindings + ` (
	group_id bigint NOT NULL REFERENCES ` + t.groups + ` ON DELETE CASCADE,
	pattern text COLLATE "C" NOT NULL,
	PRIMARY KEY (group_id, pattern)
);
CREATE TABLE ` + t.receivers + ` (
	id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
	group_id bigint NOT NULL REFERENCES ` + t.groups + ` ON DELETE CASCADE,
	lives_until timestamptz NOT NULL
) WITH (fillfactor = 50);
CREATE INDEX ON ` + t.receivers + ` (group_id);
CREATE TABLE ` + t.deliveries + ` (
	group_id bigint NOT NULL,
	seq bigint NOT NULL,
	size integer NOT NULL,
	receiver bigint,
	due_at timestamptz,
	PRIMARY KEY (group_id, seq)
) WITH (fillfactor = 60, autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_insert_scale_factor = 0.2);
CREATE TABLE ` + t.state + ` (generation bigint NOT NULL);
INSERT INTO ` + t.state + ` VALUES (` + postgresRandom + `);
END IF;
IF EXISTS (SELECT FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
	WHERE c.relname = '` + t.prefix + `state' AND ` + t.inSchema() + `
	AND NOT EXISTS (SELECT FROM pg_catalog.pg_index WHERE indrelid = c.oid AND indisprimary)) THEN
	BEGIN
		` + t.postgresAddStateKey() + `;
	EXCEPTION WHEN invalid_table_definition THEN
		NULL; -- a starting instance has just added it
	WHEN insufficient_privilege THEN
		RAISE WARNING 'only its owner can add the primary key of ` + t.prefix + `state';
	END;
END IF;
END
$gocap$`
}

func (t tables) inSchema() string {
	if t.schema == "" {
		return `pg_catalog.pg_table_is_visible(c.oid)`
	}
	return `n.nspname = ` + postgresLiteral(t.schema)
}

// lockKey has the prefix of the tables in it, but not their schema, which one
// instance may name and another leave to its search_path.
func (t tables) lockKey() string {
	h := fnv.New64a()
	_, _ = h.Write([]byte("gocap sqlqueue " + t.prefix))
	return strconv.FormatInt(int64(h.Sum64()), 10) //nolint:gosec // any bits do
}

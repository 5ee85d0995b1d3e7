package pgsql

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/capbus/gocap/internal/sqltx/database/dberror"
	"github.com/capbus/gocap/internal/util/backoff"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// restoreTimeout bounds a statement that restores the state of a session.
const restoreTimeout = 5 * time.Second

// TenantDDL puts a tenant's newest row first, so that finding the tenant does not pass the dead tuples
// of its finished rows.
func (d *postgres) TenantDDL() dialect.TenantDDL {
	t, name := d.Tables(), d.prefix+"received_tenant"
	return dialect.TenantDDL{
		Column: `ALTER TABLE ` + t.Received + ` ADD COLUMN tenant_digest bytea`,
		Index: `CREATE INDEX CONCURRENTLY ` + t.Quote(name) + ` ON ` + t.Received + ` (version, group_name, subscriber, tenant_digest, ` + tenantKey +
			`, due_at DESC, seq DESC) WHERE tenant_digest IS NOT NULL AND expires_at IS NULL`,
		IndexName: name,
	}
}

// AddTenants does not wait for its advisory lock. A concurrent build waits for every older statement,
// so the two would deadlock.
func (d *postgres) AddTenants(ctx context.Context, db dialect.Pool, inspect dialect.InspectTenants) (err error) {
	if d.keeps == nil || !d.keeps() {
		// Behind a pooler, a lock or a setting would remain in a session that other clients use.
		return d.addTenants(ctx, db, inspect)
	}
	c, release, err := db.Session(ctx)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, release()) }()
	const lockClass = 0x67636170
	key := pgArgs{[]any{lockClass, d.Tables().Received}}
	const lock = `($1::int, $2::text::regclass::oid::int)`
	if got, err := dialect.ReadAll[bool](ctx, c, d.replanned(`SELECT pg_try_advisory_lock`+lock, key)); err != nil || !got[0] {
		return cmp.Or(err, dialect.ErrMigrating)
	}
	defer func() { err = errors.Join(err, restore(ctx, c, d.replanned(`SELECT pg_advisory_unlock`+lock, key))) }()
	return d.withoutTimeouts(ctx, c, func() error { return d.addTenants(ctx, c, inspect) })
}

// addTenants needs no session, and yields to an instance that is ahead of it. If two start the build at
// the same moment, the server reports a deadlock to one, which tries again.
func (d *postgres) addTenants(ctx context.Context, c dialect.Conn, inspect dialect.InspectTenants) error {
	const state = `SELECT to_regclass($1::text) IS NOT NULL WHERE NOT EXISTS (SELECT FROM pg_stat_progress_create_index JOIN pg_locks USING (pid)` +
		` WHERE datname = current_database() AND relation = $2::text::regclass)` // pg_locks also shows the table of another role's build
	index := d.Expand(`{schema}"{prefix}received_tenant"`)
	exists, err := dialect.ReadAll[bool](ctx, c, d.replanned(state, pgArgs{[]any{index, d.Tables().Received}}))
	if err != nil || len(exists) == 0 {
		return cmp.Or(err, dialect.ErrMigrating)
	}
	has, err := inspect(ctx, c)
	if err != nil || has.Index {
		return err
	}
	if !has.Column {
		err = d.addTenantColumn(ctx, c, inspect)
	}
	if err == nil && exists[0] { // an interrupted build has left it invalid
		err = d.dropUnusableIndex(ctx, c, index)
	}
	if err == nil {
		_, err = c.ExecContext(ctx, d.TenantDDL().Index)
	}
	if code := dberror.Postgres(err); code == "42701" || code == "42P07" { // duplicate column, duplicate index
		return dialect.ErrMigrating
	}
	return err
}

func (d *postgres) addTenantColumn(ctx context.Context, c dialect.Conn, inspect dialect.InspectTenants) error {
	if err := d.awaitTableUsers(ctx, c); err != nil {
		return err
	}
	has, err := inspect(ctx, c)
	if err != nil || has.Column { // another instance has added it meanwhile
		return cmp.Or(err, dialect.ErrMigrating)
	}
	return withShortLockWait(ctx, c, d.TenantDDL().Column)
}

// dropUnusableIndex checks under a lock that excludes builds. DROP INDEX CONCURRENTLY could wait for
// another instance's build, and then drop the result.
func (d *postgres) dropUnusableIndex(ctx context.Context, c dialect.Conn, index string) error {
	if err := d.awaitTableUsers(ctx, c); err != nil {
		return err
	}
	return withShortLockWait(ctx, c, fmt.Sprintf(`LOCK %[1]s IN SHARE UPDATE EXCLUSIVE MODE NOWAIT; IF NOT EXISTS (SELECT FROM pg_index WHERE indisvalid`+
		` AND indrelid = to_regclass($name$%[1]s$name$) AND indexrelid = to_regclass($name$%[2]s$name$)) THEN DROP INDEX IF EXISTS %[2]s; END IF`, d.Tables().Received, index))
}

// withShortLockWait runs statements in a block. That is a transaction, with which the setting ends.
func withShortLockWait(ctx context.Context, c dialect.Conn, statements string) error {
	_, err := c.ExecContext(ctx, fmt.Sprintf(`DO $gocap$ BEGIN SET LOCAL lock_timeout = %d; %s; END $gocap$`, dialect.MigrationLockWait.Milliseconds(), statements))
	return err
}

// awaitTableUsers waits briefly, without a lock, for the transactions that are using the inbox. During a
// backup, the attempts of many instances would otherwise keep its writers waiting most of the time.
func (d *postgres) awaitTableUsers(ctx context.Context, c dialect.Conn) error {
	const checks = 20
	users := d.replanned(`SELECT virtualtransaction FROM pg_locks WHERE relation = $1::text::regclass`+
		` AND database = (SELECT oid FROM pg_database WHERE datname = current_database())`, pgArgs{[]any{d.Tables().Received}})
	open, err := dialect.ReadAll[string](ctx, c, users)
	for i := 0; err == nil && len(open) > 0; i++ {
		if i == checks {
			return dialect.ErrTableInUse
		}
		backoff.Sleep(ctx, dialect.MigrationLockWait/checks)
		var current []string
		current, err = dialect.ReadAll[string](ctx, c, users)
		open = slices.DeleteFunc(open, func(tx string) bool { return !slices.Contains(current, tx) })
	}
	return err
}

// withoutTimeouts lifts the limits of a session for the build. No reader or writer queues behind its locks.
func (d *postgres) withoutTimeouts(ctx context.Context, c dialect.Conn, build func() error) (err error) {
	var undo []dialect.Query
	defer func() { err = errors.Join(err, restore(ctx, c, undo...)) }()
	for _, name := range []string{"lock_timeout", "statement_timeout", "transaction_timeout"} {
		set := func(value string) dialect.Query {
			return d.replanned(`SELECT set_config($1::text, $2::text, false)`, pgArgs{[]any{name, value}})
		}
		was, err := dialect.ReadAll[string](ctx, c, d.replanned(`SELECT coalesce(current_setting($1::text, true), '0')`, pgArgs{[]any{name}}))
		if err == nil && was[0] != "0" {
			undo = append(undo, set(was[0]))
			_, err = set("0").Exec(ctx, c)
		}
		if err != nil {
			return err
		}
	}
	return build()
}

// restore runs statements even if ctx has ended.
func restore(ctx context.Context, c dialect.Conn, statements ...dialect.Query) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), restoreTimeout)
	defer cancel()
	for _, q := range statements {
		if _, err := q.Exec(ctx, c); err != nil {
			return err
		}
	}
	return nil
}

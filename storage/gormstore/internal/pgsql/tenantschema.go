package pgsql

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// restoreTimeout bounds a statement that restores the state of a session.
const restoreTimeout = 5 * time.Second

// TenantDDL puts a tenant's newest row first, so that finding the tenant does not pass the dead tuples
// of its finished rows.
func (d *postgres) TenantDDL() dialect.TenantDDL {
	t, name := d.Tables(), d.prefix+"received_tenant"
	return dialect.TenantDDL{
		Column: `ALTER TABLE ` + t.Received + ` ADD COLUMN IF NOT EXISTS tenant_digest bytea`,
		Index: `CREATE INDEX CONCURRENTLY ` + t.Quote(name) + ` ON ` + t.Received + ` (version, group_name, subscriber, tenant_digest, ` + tenantKey +
			`, due_at DESC, seq DESC) WHERE tenant_digest IS NOT NULL AND expires_at IS NULL`,
		IndexName: name,
	}
}

// AddTenants does not wait for its advisory lock. A concurrent build waits for every older statement,
// so the two would deadlock.
func (d *postgres) AddTenants(ctx context.Context, db dialect.Pool, inspect dialect.InspectTenants) (err error) {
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
	has, err := inspect(ctx, c)
	if err == nil && !has.Column {
		// The block is a transaction, with which the setting ends.
		_, err = c.ExecContext(ctx, fmt.Sprintf(`DO $gocap$ BEGIN SET LOCAL lock_timeout = %d; %s; END $gocap$`, dialect.MigrationLockWait.Milliseconds(), d.TenantDDL().Column))
	}
	if err != nil || has.Index {
		return err
	}
	return d.buildTenantIndex(ctx, c)
}

// buildTenantIndex replaces the invalid index that an interrupted build leaves. It needs no timeout,
// because no reader or writer queues behind its locks.
func (d *postgres) buildTenantIndex(ctx context.Context, c dialect.Conn) (err error) {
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
	if _, err = c.ExecContext(ctx, d.Expand(`DROP INDEX CONCURRENTLY IF EXISTS {schema}"{prefix}received_tenant"`)); err == nil {
		_, err = c.ExecContext(ctx, d.TenantDDL().Index)
	}
	return err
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

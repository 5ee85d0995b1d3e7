package mysqlsql

import (
	"context"
	"slices"

	"github.com/capbus/gocap/internal/sqltx/database/mysqltx"
	"github.com/capbus/gocap/internal/util/backoff"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
	"github.com/capbus/gocap/storage/internal/tenantpoll"
)

const (
	tenantRow = "tenant_digest, ordering_key, id, owner, size"
	// MySQL cannot skip-scan in one statement. These bound the stretches of the index that one call reads.
	tenantStretches, keyStretches = 32, 8
	// tenantPause is the least time between two instances' attempts to lock the table.
	tenantPause = 10 * dialect.MigrationLockWait
)

// TenantDDL names the algorithms, so that a server refuses instead of copying or locking the table. A stored
// generated column would need a copy, so expires_at separates the unfinished rows.
func (d *mysql) TenantDDL() dialect.TenantDDL {
	alter := "ALTER TABLE " + d.Tables().Received
	return dialect.TenantDDL{
		Column:    alter + " ADD COLUMN tenant_digest VARBINARY(64) NULL, ALGORITHM=INSTANT",
		Index:     alter + " ADD KEY by_tenant (expires_at, version, group_name, subscriber, tenant_digest, ordering_key, due_at, seq), ALGORITHM=INPLACE, LOCK=NONE",
		IndexName: "by_tenant",
	}
}

// AddTenants has a lock of its own, so that no start waits for the build.
func (d *mysql) AddTenants(ctx context.Context, db dialect.Pool, inspect dialect.InspectTenants) error {
	return d.withNamedLock(ctx, db, "_tenants", tryNamedLock, func(c dialect.Conn) error {
		err := d.TenantDDL().Apply(ctx, c, inspect)
		if err != nil && d.IsTransient(err) {
			// The table's users have queued behind the attempt. Keeping the lock stops other instances from adding theirs.
			backoff.Sleep(ctx, tenantPause)
		}
		return err
	})
}

func tryNamedLock(ctx context.Context, q dialect.RowQuerier, name string) error {
	var got bool
	if err := q.QueryRowContext(mysqltx.WithProtocol(ctx, mysqltx.AsText), "SELECT GET_LOCK(?, 0)", name).Scan(&got); err != nil || got {
		return err
	}
	return dialect.ErrMigrating
}

type tenantIndex struct {
	dialect.TenantScope

	d *mysql
}

func (d *mysql) TenantIndex(in dialect.TenantScope) tenantpoll.Index { return tenantIndex{in, d} }

// scan selects in index order. The servers disagree on whether IS NULL makes a column constant for ORDER BY,
// and would sort a whole backlog, so it relies on the forced index.
func (x tenantIndex) scan(u *union, columns, where string, args ...any) {
	queue, names := x.d.keyQueue(storage.Inbox, x.Version, x.Group, x.Subscriber)
	u.add("SELECT "+columns+" FROM "+x.d.Tables().Received+" FORCE INDEX (by_tenant) WHERE expires_at IS NULL AND "+queue+" AND "+where+" LIMIT ?", append(names, args...)...)
}

func (x tenantIndex) Tenants(ctx context.Context, after string, limit int) (tenants []string, more bool, err error) {
	for range tenantStretches {
		var u union
		x.scan(&u, "tenant_digest", "tenant_digest > ?", dialect.NotNull([]byte(after)), mysqlStep)
		found, err := dialect.ReadAll[string](ctx, x.DB, u.query())
		if err != nil {
			return nil, false, err
		}
		if tenants = append(tenants, slices.Compact(found)...); len(tenants) >= limit {
			return tenants[:limit], true, nil
		}
		if len(found) < mysqlStep {
			return tenants, false, nil
		}
		after = tenants[len(tenants)-1]
	}
	return tenants, true, nil
}

func (x tenantIndex) Unkeyed(ctx context.Context, tenants []string, s tenantpoll.Selection) ([]storage.TenantRow, error) {
	return s.Filter(tenants, func(tenants []string, limit int) (rows []storage.TenantRow, err error) {
		var u union
		for _, t := range tenants {
			x.scan(&u, tenantRow, "tenant_digest = ? AND ordering_key IS NULL AND due_at <= "+mysqlNow, []byte(t), limit)
		}
		err = u.query().TenantRows(ctx, x.DB, &rows)
		return rows, err
	})
}

func (x tenantIndex) Keys(ctx context.Context, ranges []*tenantpoll.KeyRange, limit int) error {
	for i := 0; i < keyStretches && len(ranges) > 0; i++ {
		var u union
		for _, r := range ranges {
			after := r.After
			if len(r.Keys) > 0 {
				after = r.Keys[len(r.Keys)-1]
			}
			x.scan(&u, "tenant_digest, ordering_key", "tenant_digest = ? AND ordering_key > ?", []byte(r.Tenant), dialect.NotNull([]byte(after)), limit-len(r.Keys))
		}
		keys, err := u.query().TenantKeys(ctx, x.DB)
		if err != nil {
			return err
		}
		for _, r := range ranges {
			r.More = len(r.Keys)+len(keys[r.Tenant]) == limit
			r.Keys = append(r.Keys, slices.Compact(keys[r.Tenant])...)
		}
		ranges = slices.DeleteFunc(slices.Clone(ranges), func(r *tenantpoll.KeyRange) bool { return !r.More || len(r.Keys) == limit })
	}
	return nil
}

func (x tenantIndex) Rows(ctx context.Context, ids []storage.ID) (rows []storage.TenantRow, err error) {
	err = dialect.Batches(ids, dialect.MaxRows, func(part []storage.ID) error {
		return dialect.SQL("SELECT "+tenantRow+" FROM "+x.d.Tables().Received+mysqlByID+" WHERE id IN ("+dialect.Placeholders(len(part))+")",
			dialect.IDArgs(part)...).TenantRows(ctx, x.DB, &rows)
	})
	return rows, err
}

package sqlitesql

import (
	"context"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
	"github.com/capbus/gocap/storage/internal/tenantpoll"
)

const (
	tenantIndexName = `{prefix}received_tenant`
	tenantRow       = `tenant_digest, ordering_key, id, owner, length(headers) + length(body)`
)

type tenantIndex struct {
	dialect.TenantScope

	d *sqlite
}

func (d *sqlite) TenantIndex(in dialect.TenantScope) tenantpoll.Index { return tenantIndex{in, d} }

// from takes the first three parameters.
func (x tenantIndex) from() string {
	return ` FROM ` + x.d.received + ` INDEXED BY "` + x.d.Expand(tenantIndexName) + `" WHERE version = ?1 AND group_name = ?2 AND subscriber = ?3 AND expires_at IS NULL`
}

// distinct skip-scans a column. The parameters of where start at 6.
func (x tenantIndex) distinct(ctx context.Context, column, after string, limit int, where string, args ...any) ([]string, error) {
	text := `WITH RECURSIVE hop(n, v) AS (SELECT 0, ifnull(?4, x'') UNION ALL SELECT n + 1, (SELECT ` + column + x.from() + where + ` AND ` + column +
		` > hop.v ORDER BY 1 LIMIT 1) FROM hop WHERE v IS NOT NULL AND n < ?5) SELECT v FROM hop WHERE n > 0 AND v IS NOT NULL`
	return dialect.ReadAll[string](ctx, x.DB, dialect.SQL(text, append([]any{x.Version, x.Group, x.Subscriber, []byte(after), limit}, args...)...))
}

func (x tenantIndex) Tenants(ctx context.Context, after string, limit int) (tenants []string, more bool, err error) {
	tenants, err = x.distinct(ctx, `tenant_digest`, after, limit, ``)
	return tenants, len(tenants) == limit, err
}

// Unkeyed repeats a prepared statement, which is cheaper than parsing one for all tenants.
func (x tenantIndex) Unkeyed(ctx context.Context, tenants []string, s tenantpoll.Selection) ([]storage.TenantRow, error) {
	text := `SELECT ` + tenantRow + x.from() + ` AND tenant_digest = ?4 AND ordering_key IS NULL AND due_at <= ` + sqliteNow + ` ORDER BY due_at, seq LIMIT ?5+0`
	return s.Filter(tenants, func(tenants []string, limit int) (rows []storage.TenantRow, err error) {
		for _, t := range tenants {
			if err := dialect.SQL(text, x.Version, x.Group, x.Subscriber, []byte(t), limit).TenantRows(ctx, x.DB, &rows); err != nil {
				return nil, err
			}
		}
		return rows, nil
	})
}

func (x tenantIndex) Keys(ctx context.Context, ranges []*tenantpoll.KeyRange, limit int) error {
	for _, r := range ranges {
		keys, err := x.distinct(ctx, `ordering_key`, r.After, limit, ` AND tenant_digest = ?6`, []byte(r.Tenant))
		if err != nil {
			return err
		}
		r.Keys = keys
		r.More = len(keys) == limit
	}
	return nil
}

func (x tenantIndex) Rows(ctx context.Context, ids []storage.ID) (rows []storage.TenantRow, err error) {
	const batch = 32 // a shorter one is padded with NULL, so that there is one statement to prepare
	text := `SELECT ` + tenantRow + ` FROM ` + x.d.received + ` WHERE id IN (` + dialect.Placeholders(batch) + `)`
	err = dialect.Batches(ids, batch, func(part []storage.ID) error {
		return dialect.SQL(text, append(dialect.IDArgs(part), make([]any, batch-len(part))...)...).TenantRows(ctx, x.DB, &rows)
	})
	return rows, err
}

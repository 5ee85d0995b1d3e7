package pgsql

import (
	"context"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
	"github.com/capbus/gocap/storage/internal/tenantpoll"
)

const (
	// tenantKey is an expression, so that no other index can give its order.
	tenantKey = `coalesce(ordering_key, ''::bytea)`
	tenantRow = `tenant_digest, ordering_key, uuid_send(id), owner, octet_length(headers) + octet_length(body)`
)

type tenantIndex struct {
	dialect.TenantScope

	d *postgres
}

func (d *postgres) TenantIndex(in dialect.TenantScope) tenantpoll.Index { return tenantIndex{in, d} }

func (x tenantIndex) from(a *pgArgs) string {
	return ` FROM ` + x.d.Tables().Received + ` WHERE ` + a.keyQueue(storage.Inbox, x.Version, storage.HeadQuery{Group: x.Group, Subscriber: x.Subscriber})
}

// opaqueNames is an array whose length the planner cannot see, which keeps the estimated cost too low
// for JIT compilation.
func (a *pgArgs) opaqueNames(list []string) string {
	return `ARRAY(SELECT name FROM ` + a.names(list) + `)`
}

func (x tenantIndex) Tenants(ctx context.Context, after string, limit int) (tenants []string, more bool, err error) {
	var a pgArgs
	from := x.from(&a)
	next := func(after string) string {
		return `(SELECT tenant_digest` + from + ` AND tenant_digest > ` + after + ` ORDER BY tenant_digest LIMIT 1)`
	}
	text := `WITH RECURSIVE hop(n, t) AS (SELECT 1, ` + next(a.add(dialect.NotNull([]byte(after)), "bytea")) + ` UNION ALL SELECT n + 1, ` + next(`hop.t`) +
		` FROM hop WHERE t IS NOT NULL AND n < ` + a.add(limit, "bigint") + `) SELECT t FROM hop WHERE t IS NOT NULL ORDER BY n`
	tenants, err = dialect.ReadAll[string](ctx, x.DB, x.d.replanned(text, a))
	return tenants, len(tenants) == limit, err
}

// Unkeyed hides the inner limit from the planner, as builder.FirstRows does.
func (x tenantIndex) Unkeyed(ctx context.Context, tenants []string, s tenantpoll.Selection) ([]storage.TenantRow, error) {
	var a pgArgs
	earliest := `SELECT seq, due_at, tenant_digest, ordering_key, id, owner, headers, body` + x.from(&a) + ` AND tenant_digest = t.name AND ` + tenantKey +
		` = ''::bytea AND due_at <= ` + pgNow + ` ORDER BY due_at, seq LIMIT (SELECT ` + a.add(s.Depth+len(s.Skip)+tenantpoll.MaxPassed, "bigint") + `)`
	text := `SELECT r.* FROM unnest(` + a.opaqueNames(tenants) + `) AS t(name) CROSS JOIN LATERAL (SELECT ` + tenantRow + ` FROM (` + earliest +
		`) AS e WHERE coalesce(owner, 0) <> ALL(` + a.add(pgNumbers(s.Others), "bigint[]") + `) AND id NOT IN (SELECT unnest(` + a.opaqueIDs(s.Skip) +
		`)) ORDER BY due_at, seq LIMIT ` + a.add(s.Depth, "bigint") + `) AS r`
	var rows []storage.TenantRow
	err := x.d.replanned(text, a).TenantRows(ctx, x.DB, &rows)
	return rows, err
}

func (x tenantIndex) Keys(ctx context.Context, ranges []*tenantpoll.KeyRange, limit int) error {
	var a pgArgs
	tenants := a.opaqueNames(valuesOf(ranges, func(r *tenantpoll.KeyRange) string { return r.Tenant }))
	// The prefix is there because an element of an array's text cannot be empty.
	starts := a.opaqueNames(valuesOf(ranges, func(r *tenantpoll.KeyRange) string { return "-" + r.After }))
	text := `WITH RECURSIVE hop(n, t, k) AS (SELECT 0, t, substr(k, 2) FROM unnest(` + tenants + `, ` + starts + `) AS s(t, k) UNION ALL SELECT n + 1, t, (SELECT ` +
		tenantKey + x.from(&a) + ` AND tenant_digest = hop.t AND ` + tenantKey + ` > hop.k ORDER BY 1 LIMIT 1) FROM hop WHERE k IS NOT NULL AND n < ` +
		a.add(limit, "bigint") + `) SELECT t, k FROM hop WHERE n > 0 AND k IS NOT NULL`
	keys, err := x.d.replanned(text, a).TenantKeys(ctx, x.DB)
	for _, r := range ranges {
		r.Keys = keys[r.Tenant]
		r.More = len(keys[r.Tenant]) == limit
	}
	return err
}

func (x tenantIndex) Rows(ctx context.Context, ids []storage.ID) (rows []storage.TenantRow, err error) {
	var a pgArgs
	text := `SELECT ` + tenantRow + ` FROM ` + x.d.Tables().Received + ` WHERE ` + x.d.idIn(&a, ids)
	err = x.d.replanned(text, a).TenantRows(ctx, x.DB, &rows)
	return rows, err
}

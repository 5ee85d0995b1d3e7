package pgsql

import (
	"context"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// Waiting skip-scans to the first row of each owner, group and subscriber. It orders
// by owner even where that is NULL, or the planner would sort the rows.
func (d *postgres) Waiting(ctx context.Context, db dialect.Querier, b storage.Box, version string, limit int) ([]dialect.FirstRow, error) {
	var a pgArgs
	table := d.table(b)
	inVersion := `version = ` + a.add(version, "text")
	first := func(where, order string) string {
		return `(SELECT seq FROM ` + table + ` WHERE ` + inVersion + ` AND due_at IS NOT NULL` + dialect.DueIndexFilter + ` AND ` + where +
			` ORDER BY ` + order + `due_at, seq LIMIT 1)`
	}
	hops := func(name, from, next, order string) string {
		return name + `(seq) AS (SELECT ` + first(from, order) + ` UNION ALL SELECT n.seq FROM ` + name + pgRow(table, `l`, name) +
			` CROSS JOIN LATERAL ` + first(next, order) + ` AS n)`
	}
	if b == storage.Outbox {
		return d.replanned(`WITH RECURSIVE `+hops(`hop`, `owner > 0`, `owner > l.owner`, `owner, `)+d.firsts(&a, b, ``, limit)+
			` FROM (SELECT seq FROM hop UNION ALL SELECT `+first(`owner IS NULL`, `owner, `)+`) AS f`+pgRow(table, `r`, `f`), a).FirstRows(ctx, db)
	}
	return d.replanned(`WITH RECURSIVE `+
		hops(`hop`, `owner > 0`, `(owner, group_name, subscriber) > (l.owner, l.group_name, l.subscriber)`, `owner, group_name, subscriber, `)+`, `+
		hops(`free`, `owner IS NULL`, `owner IS NULL AND (group_name, subscriber) > (l.group_name, l.subscriber)`, `owner, group_name, subscriber, `)+
		d.firsts(&a, b, `true`, limit)+
		` FROM (SELECT seq FROM hop UNION ALL SELECT seq FROM free) AS f`+pgRow(table, `r`, `f`), a).FirstRows(ctx, db)
}

// pgRow forces a primary-key lookup. The planner overestimates recursive queries and
// would scan the table.
func pgRow(table, name, of string) string {
	return ` CROSS JOIN LATERAL (SELECT * FROM ` + table + ` WHERE seq = ` + of + `.seq LIMIT 1) AS ` + name
}

// firsts begins the SELECT of what FirstRows reads, of rows r. Those that match no
// subscription are counted once for each group, where one of them is as given.
func (d *postgres) firsts(a *pgArgs, b storage.Box, once string, limit int) string {
	names, unmatched := `'', ''`, `0`
	if b == storage.Inbox {
		names = `r.group_name, r.subscriber`
		unmatched = `CASE WHEN ` + once + ` AND r.subscriber = '' THEN (SELECT count(*) FROM (SELECT FROM ` + d.Tables().Received +
			` AS u WHERE u.version = r.version AND u.group_name = r.group_name AND u.subscriber = ''` +
			` AND u.expires_at IS NULL LIMIT ` + a.add(limit, "bigint") + `) AS few) ELSE 0 END`
	}
	return ` SELECT ` + names + `, ` + pgMicros("r.due_at - "+pgNow) + `, ` + pgMicros(pgNow+" - r.added_at") + `, r.status, ` + unmatched +
		`, COALESCE(r.owner, 0), CASE WHEN r.expires_at IS NULL THEN r.ordering_key END, uuid_send(r.id), r.seq`
}

// WaitingKeys skips from queue to queue, and in each from key to key.
func (d *postgres) WaitingKeys(ctx context.Context, db dialect.Querier, b storage.Box, version string, limit, keys int) ([]dialect.FirstRow, error) {
	var a pgArgs
	table := d.table(b)
	inVersion := `version = ` + a.add(version, "text")
	first := func(where, order string) string {
		return `(SELECT seq FROM ` + table + ` WHERE ` + inVersion + ` AND ` + dialect.KeyIndexFilter + where + ` ORDER BY ` + order + `ordering_key, seq LIMIT 1)`
	}
	behind := func(name, next string) string {
		return ` FROM ` + name + pgRow(table, `l`, name) + ` CROSS JOIN LATERAL ` + next + ` AS s`
	}
	queues, same := first(``, ``), ``
	if b == storage.Inbox {
		const order = `group_name, subscriber, `
		queues = first(``, order) + ` UNION ALL SELECT s.seq` +
			behind(`lane`, first(` AND (group_name, subscriber) > (l.group_name, l.subscriber)`, order))
		same = ` AND group_name = l.group_name AND subscriber = l.subscriber`
	}
	return d.replanned(`WITH RECURSIVE lane(seq) AS (`+queues+`), hop(seq, n) AS (SELECT seq, 1 FROM lane UNION ALL SELECT s.seq, hop.n + 1`+
		behind(`hop`, first(same+` AND ordering_key > l.ordering_key`, ``))+` WHERE hop.n < `+a.add(keys, "bigint")+`)`+
		d.firsts(&a, b, `hop.n = 1`, limit)+` FROM hop`+pgRow(table, `r`, `hop`), a).FirstRows(ctx, db)
}

func (d *postgres) Versions(ctx context.Context, db dialect.Querier, b storage.Box, limit int) ([]storage.VersionRows, error) {
	var list []storage.VersionRows
	orders := map[string]string{`due_at IS NOT NULL` + dialect.DueIndexFilter: `owner`, dialect.KeyIndexFilter: `ordering_key`} // which make it take the index
	if b == storage.Inbox {
		orders[dialect.KeyIndexFilter] = `group_name`
	}
	for in, order := range orders {
		var a pgArgs
		from := ` FROM ` + d.table(b) + ` WHERE ` + in
		hop := `SELECT min(version)` + from
		found, err := d.replanned(`WITH RECURSIVE hop(v) AS ((`+hop+`) UNION ALL SELECT (`+hop+` AND version > hop.v) FROM hop WHERE hop.v IS NOT NULL)`+
			` SELECT v, (SELECT count(*) FROM (SELECT`+from+` AND version = hop.v ORDER BY `+order+` LIMIT `+a.add(limit, "bigint")+
			`) AS few), coalesce((SELECT true FROM `+d.Tables().Instances+` WHERE box = `+a.add(b.String(), "text")+
			` AND version = hop.v AND ended_at IS NULL AND beat_at + `+pgSpan("lease")+` > `+pgNow+` LIMIT 1), false) FROM hop WHERE v IS NOT NULL`, a).
			VersionRows(ctx, db)
		if err != nil {
			return nil, err
		}
		list = append(list, found...)
	}
	return list, nil
}

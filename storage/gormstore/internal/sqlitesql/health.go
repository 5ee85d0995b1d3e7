package sqlitesql

import (
	"context"
	"strings"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// pastQueue returns the end of a row value that is greater than every entry of the queue of the row l. SQLite begins a search for a
// greater row value at the equal entries, so it would otherwise read the whole queue. The blob sorts after every
// number and every key. See scopes for the plus signs.
func pastQueue() string {
	return `+l.group_name, +l.subscriber, x'` + strings.Repeat("ff", storage.MaxKeyBytes+1) + `'`
}

// Waiting skip-scans to the first row of each owner, group and subscriber.
func (d *sqlite) Waiting(ctx context.Context, db dialect.Querier, b storage.Box, version string, limit int) ([]dialect.FirstRow, error) {
	table := d.table(b)
	queue := ``
	if b == storage.Inbox {
		queue = `, group_name, subscriber`
	}
	first := func(where, order string) string {
		return `(SELECT seq FROM ` + table + ` WHERE version = ?1 AND due_at IS NOT NULL` + dialect.DueIndexFilter + ` AND ` + where + ` ORDER BY ` + order + `, due_at LIMIT 1)`
	}
	next, free := `owner > l.owner`, ` UNION ALL SELECT `+first(`owner IS NULL`, `version`)
	if b == storage.Inbox {
		next = `(owner, group_name, subscriber, due_at) > (+l.owner, ` + pastQueue() + `)`
		free = ` UNION ALL SELECT seq FROM free`
	}
	text := `WITH RECURSIVE p(version, most) AS (VALUES (?, ?)), hop(seq) AS (SELECT ` + first(`owner > 0`, `owner`+queue) +
		` UNION ALL SELECT ` + first(next, `owner`+queue) + ` FROM hop CROSS JOIN ` + table + ` AS l WHERE l.seq = hop.seq)`
	if b == storage.Inbox {
		text += `, free(seq) AS (SELECT ` + first(`owner IS NULL`, `group_name, subscriber`) +
			` UNION ALL SELECT ` + first(`owner IS NULL AND (group_name, subscriber, due_at) > (`+pastQueue()+`)`, `group_name, subscriber`) +
			` FROM free CROSS JOIN ` + table + ` AS l WHERE l.seq = free.seq)`
	}
	return dialect.SQL(text+d.firsts(b, `true`)+` FROM (SELECT seq FROM hop`+free+`) AS f CROSS JOIN `+table+
		` AS r WHERE r.seq = f.seq`, version, limit).FirstRows(ctx, db)
}

// firsts begins the SELECT of what FirstRows reads, of rows r. Those that match no
// subscription are counted once for each group, where one of them is as given.
func (d *sqlite) firsts(b storage.Box, once string) string {
	names, unmatched := `x'', x''`, `0`
	if b == storage.Inbox {
		names = `CAST(r.group_name AS BLOB), CAST(r.subscriber AS BLOB)`
		unmatched = `CASE WHEN ` + once + ` AND r.subscriber = '' THEN (SELECT count(*) FROM (SELECT 1 FROM ` + d.received +
			` WHERE version = ?1 AND group_name = r.group_name AND subscriber = '' AND expires_at IS NULL` +
			` LIMIT ?2+0)) ELSE 0 END`
	}
	return ` SELECT ` + names + `, r.due_at - ` + sqliteNow + `, ` + sqliteNow + ` - r.added_at, r.status, ` + unmatched +
		`, COALESCE(r.owner, 0), CASE WHEN r.expires_at IS NULL THEN r.ordering_key END, r.id, r.seq`
}

// WaitingKeys skips from queue to queue, and in each from key to key.
func (d *sqlite) WaitingKeys(ctx context.Context, db dialect.Querier, b storage.Box, version string, limit, keys int) ([]dialect.FirstRow, error) {
	table := d.table(b)
	first := func(where, order string) string {
		return `(SELECT seq FROM ` + table + ` WHERE version = ?1 AND ` + dialect.KeyIndexFilter + where + ` ORDER BY ` + order + `ordering_key, seq LIMIT 1)`
	}
	behind := func(name string) string {
		return ` FROM ` + name + ` CROSS JOIN ` + table + ` AS l WHERE l.seq = ` + name + `.seq`
	}
	queues, same := `SELECT `+first(``, ``), ``
	if b == storage.Inbox {
		const order = `group_name, subscriber, `
		queues = `SELECT ` + first(``, order) + ` UNION ALL SELECT ` +
			first(` AND (group_name, subscriber, ordering_key) > (`+pastQueue()+`)`, order) + behind(`lane`)
		same = ` AND group_name = l.group_name AND subscriber = l.subscriber`
	}
	return dialect.SQL(`WITH RECURSIVE p(version, most, keys) AS (VALUES (?, ?, ?)), lane(seq) AS (`+queues+`), hop(seq, n) AS (SELECT seq, 1 FROM lane`+
		` UNION ALL SELECT `+first(same+` AND ordering_key > l.ordering_key`, ``)+`, n + 1`+behind(`hop`)+` AND n < ?3)`+
		d.firsts(b, `hop.n = 1`)+` FROM hop CROSS JOIN `+table+` AS r WHERE r.seq = hop.seq`, version, limit, keys).FirstRows(ctx, db)
}

func (d *sqlite) Versions(ctx context.Context, db dialect.Querier, b storage.Box, limit int) ([]storage.VersionRows, error) {
	var list []storage.VersionRows
	for _, in := range []string{`due_at IS NOT NULL` + dialect.DueIndexFilter, dialect.KeyIndexFilter} {
		from := ` FROM ` + d.table(b) + ` WHERE ` + in
		hop := `SELECT min(version)` + from
		found, err := dialect.SQL(`WITH RECURSIVE p(box, most) AS (VALUES (?, ?)), hop(v) AS (`+hop+` UNION ALL SELECT (`+hop+
			` AND version > hop.v) FROM hop WHERE hop.v IS NOT NULL) SELECT CAST(v AS BLOB), (SELECT count(*) FROM (SELECT 1`+from+
			` AND version = hop.v LIMIT ?2+0)), EXISTS (SELECT 1 FROM `+d.instances+
			` WHERE box = ?1 AND version = hop.v AND ended_at IS NULL AND beat_at + lease > `+sqliteNow+`) FROM hop WHERE v IS NOT NULL`,
			b.String(), limit).VersionRows(ctx, db)
		if err != nil {
			return nil, err
		}
		list = append(list, found...)
	}
	return list, nil
}

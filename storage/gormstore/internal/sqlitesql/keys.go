package sqlitesql

import (
	"context"
	"slices"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// keyQueue is the condition for the unfinished rows with a key of a queue, whose
// arguments are the first of the statement.
func (d *sqlite) keyQueue(b storage.Box, version string, q storage.HeadQuery) (string, []any) {
	const where = `version = ?1 AND expires_at IS NULL`
	if b == storage.Inbox {
		return where + ` AND group_name = ?2 AND subscriber = ?3`, []any{version, q.Group, q.Subscriber}
	}
	return where, []any{version}
}

func (d *sqlite) Heads(ctx context.Context, db dialect.Querier, b storage.Box, version string, q storage.HeadQuery) ([]dialect.Head, error) {
	table := d.table(b)
	queue, args := d.keyQueue(b, version, q)
	first := `WITH RECURSIVE lane AS (VALUES (` + sqliteNumbered(len(args)) + `)), ` // the arguments that follow are not numbered
	columns := `SELECT t.seq, t.ordering_key, t.id, t.owner, EXISTS (SELECT 1 FROM ` + d.instances +
		` WHERE number = t.owner AND ended_at IS NULL), t.due_at, t.due_at - ` + sqliteNow + `, length(t.headers) + length(t.body)`
	if len(q.Keys) > 0 {
		n := dialect.Padded(len(q.Keys), dialect.MaxRows)
		for _, key := range q.Keys {
			args = append(args, []byte(key))
		}
		for range n - len(q.Keys) {
			args = append(args, nil) // no key
		}
		return dialect.ReadHeads(ctx, db, dialect.Query{Text: first + `k(key) AS (VALUES ` + dialect.Tuples(n, `(?)`) + `) ` + columns + ` FROM k CROSS JOIN ` + table +
			` AS t ON t.seq IN (SELECT seq FROM ` + table + ` WHERE ` + queue +
			` AND ordering_key = k.key ORDER BY seq LIMIT ?)`, Args: append(args, max(1, q.Depth))})
	}
	next := `(SELECT seq FROM ` + table + ` WHERE ` + queue + ` AND ordering_key > `
	const end = ` ORDER BY ordering_key, seq LIMIT 1)`
	args = append(args, dialect.NotNull([]byte(q.After)), q.Limit)
	return dialect.ReadHeads(ctx, db, dialect.Query{Text: first + `p(after, most) AS (VALUES (?, ?)), hop(n, s) AS (SELECT 1, ` + next + `p.after` + end +
		` FROM p UNION ALL SELECT n + 1, ` + next + `(SELECT ordering_key FROM ` + table + ` WHERE seq = hop.s)` + end +
		` FROM hop CROSS JOIN p WHERE hop.s IS NOT NULL AND n < p.most) ` + columns + ` FROM hop CROSS JOIN ` + table + ` AS t ON t.seq = hop.s`, Args: args})
}

// KeyHeads implements dialect.KeyHeadFinder.
func (d *sqlite) KeyHeads(q storage.KeyHeadQuery) dialect.Query {
	keys := make([]any, dialect.Padded(len(q.Keys), dialect.MaxRows)) // NULL matches no key
	for i, key := range q.Keys {
		keys[i] = []byte(key)
	}
	first := `SELECT seq FROM ` + d.received + ` WHERE version = ? AND expires_at IS NULL AND group_name = ? AND subscriber = s.v AND ordering_key = k.v ORDER BY seq LIMIT 1`
	return dialect.Query{
		Text: `WITH s(v) AS (VALUES ` + dialect.Tuples(len(q.Subscribers), `(?)`) + `), k(v) AS (VALUES ` + dialect.Tuples(len(keys), `(?)`) + `)` +
			` SELECT CAST(t.subscriber AS BLOB), t.ordering_key, t.seq, t.id FROM s CROSS JOIN k CROSS JOIN ` + d.received + ` AS t ON t.seq = (` + first + `)`,
		Args: slices.Concat(dialect.Args(q.Subscribers), keys, []any{q.Version, q.Group}),
	}
}

func (d *sqlite) DueKeys(b storage.Box, version string, q storage.HeadQuery, beyond int64) dialect.Query {
	queue, args := d.keyQueue(b, version, q)
	return dialect.SQL(`SELECT ordering_key FROM `+d.table(b)+` WHERE `+queue+` AND ordering_key > ?`+
		` AND due_at - (SELECT `+sqliteNow+`) NOT BETWEEN ? AND ? ORDER BY ordering_key, seq LIMIT ?`,
		append(args, dialect.NotNull([]byte(q.After)), q.DueWithin.Microseconds()+1, beyond, q.Limit)...)
}

// sqliteNumbered returns the parameters ?1 to ?n.
func sqliteNumbered(n int) string { return [...]string{1: `?1`, 3: `?1,?2,?3`}[n] }

func (d *sqlite) KeySubscribers(ctx context.Context, db dialect.Querier, version, group string) ([]string, error) {
	from := `SELECT min(subscriber) FROM ` + d.received +
		` WHERE version = ?1 AND group_name = ?2 AND ordering_key IS NOT NULL AND expires_at IS NULL`
	return dialect.ReadAll[string](ctx, db, dialect.SQL(`WITH RECURSIVE hop(s) AS (`+from+` UNION ALL SELECT (`+from+
		` AND subscriber > hop.s) FROM hop WHERE hop.s IS NOT NULL) SELECT CAST(s AS BLOB) FROM hop WHERE s IS NOT NULL`, version, group))
}

func (d *sqlite) KeysOwned(version, group, subscriber string, numbers []int64) dialect.Query {
	return dialect.SQL(`SELECT owner FROM `+d.received+` WHERE version = ? AND group_name = ? AND subscriber = ?`+
		` AND ordering_key IS NOT NULL AND expires_at IS NULL AND owner IN (`+dialect.Placeholders(len(numbers))+`) LIMIT 1`,
		append([]any{version, group, subscriber}, dialect.Args(numbers)...)...)
}

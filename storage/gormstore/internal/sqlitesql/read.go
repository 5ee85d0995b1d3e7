package sqlitesql

import (
	"context"
	"math"
	"strings"
	"time"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// sqliteColumns lists the columns of dialect.Reader. Text is read as bytes, because
// the driver rewrites text that resembles a date.
func sqliteColumns(b storage.Box) string {
	const common = `seq, id, CAST(version AS BLOB), CAST(name AS BLOB), owner, headers, body, status, retries,` +
		` takeovers, CAST(last_error AS BLOB), due_at, ` + sqliteNow + ` - added_at, expires_at IS NOT NULL, ordering_key`
	if b == storage.Inbox {
		return common + `, CAST(group_name AS BLOB), CAST(subscriber AS BLOB), CAST(message_id AS BLOB), ifnull(due_at > added_at, 0)`
	}
	return common + `, x'', x'', x'', 0`
}

// sqliteLimit is an expression, because SQLite plans a statement anew whenever a bare
// parameter in LIMIT gets a value.
const sqliteLimit = ` LIMIT ?+0`

func (d *sqlite) Due(b storage.Box, version string, owner int64, queues []storage.Lane, _ int) dialect.Query {
	var sb strings.Builder
	var args []any
	for n := dialect.Padded(len(queues), dialect.MaxQueues); len(queues) < n; {
		queues = append(queues[:len(queues):len(queues)], storage.Lane{Group: queues[0].Group, Subscriber: queues[0].Subscriber})
	}
	for i, l := range queues {
		if i > 0 {
			sb.WriteString(` UNION ALL `)
		}
		where, wargs := queueOf(b, version, l)
		sb.WriteString(`SELECT 1, 0, x'', x'', x'', 0, x'', x'', 0, 0, 0, x'', d, d - ` + sqliteNow +
			`, 0, NULL, x'', x'', x'', 0 FROM (SELECT min(due_at) AS d FROM ` + d.table(b) + ` WHERE ` + where +
			` AND owner = ? AND due_at > ` + sqliteNow + dialect.DueIndexFilter + `) WHERE d IS NOT NULL`)
		args = append(append(args, wargs...), owner)
	}
	for _, l := range queues {
		where, wargs := queueOf(b, version, l)
		sb.WriteString(` UNION ALL SELECT 0, ` + sqliteColumns(b) + ` FROM (`)
		args = d.walk(&sb, args, b, walk{
			columns: `*`, where: where + ` AND owner = ?`, args: append(wargs, owner), queue: l,
		})
		sb.WriteString(`)`)
	}
	return dialect.Query{Text: sb.String(), Args: args}
}

// queueOf is the condition for the rows of a queue, whoever owns them.
func queueOf(b storage.Box, version string, l storage.Lane) (string, []any) {
	if b == storage.Inbox {
		return `version = ? AND group_name = ? AND subscriber = ?`, []any{version, l.Group, l.Subscriber}
	}
	return `version = ?`, []any{version}
}

// walk is one walk along the index on due times, to at most queue.Limit rows.
type walk struct {
	columns, where string
	args           []any
	queue          storage.Lane
	stale          time.Duration
}

// walk writes a SELECT of two ranges, which SQLite merges without sorting. A row
// comparison would rescan all rows with the cursor's due time, and a requeue gives
// thousands the same one.
func (d *sqlite) walk(sb *strings.Builder, args []any, b storage.Box, w walk) []any {
	from := `SELECT ` + w.columns + ` FROM ` + d.table(b) + ` WHERE ` + w.where +
		` AND due_at <= ` + sqliteNow + ` - ?` + dialect.DueIndexFilter
	sb.WriteString(from + ` AND due_at = ? AND seq > ? UNION ALL ` + from + ` AND due_at > ? ORDER BY due_at, seq` + sqliteLimit)
	at, seq := int64(math.MinInt64), int64(0)
	if after := w.queue.After; after != (storage.Position{}) {
		at = after.DueAt.UnixMicro()
		seq = after.Seq
	}
	stale := max(w.stale, 0).Microseconds()
	args = append(append(args, w.args...), stale, at, seq)
	return append(append(args, w.args...), stale, at, w.queue.Limit)
}

func (d *sqlite) ByID(b storage.Box, ids []storage.ID, owner int64) dialect.Query {
	args := paddedArgs(ids)
	return dialect.Query{Text: `SELECT 0, ` + sqliteColumns(b) + ` FROM ` + d.table(b) +
		` WHERE id IN (` + dialect.Placeholders(len(args)) + `) AND owner = ? AND due_at IS NOT NULL`, Args: append(args, owner)}
}

func (d *sqlite) Unmatched(version, group string, after int64, limit int) dialect.Query {
	return dialect.SQL(`SELECT 0, `+sqliteColumns(storage.Inbox)+` FROM `+d.received+
		` WHERE version = ? AND group_name = ? AND subscriber = '' AND expires_at IS NULL`+
		` AND seq > ? ORDER BY seq`+sqliteLimit, version, group, after, limit)
}

func (d *sqlite) Subscribers(ctx context.Context, db dialect.Querier, version, group string, owner int64) ([]string, error) {
	args := []any{version, group}
	from := `SELECT min(subscriber) FROM ` + d.received + ` WHERE version = ?1 AND group_name = ?2 AND due_at IS NOT NULL` + dialect.DueIndexFilter
	if owner == 0 {
		from += ` AND owner IS NULL`
	} else {
		from += ` AND owner = ?3`
		args = append(args, owner)
	}
	return dialect.ReadAll[string](ctx, db, dialect.Query{Text: `WITH RECURSIVE hop(s) AS (` + from + ` UNION ALL SELECT (` + from +
		` AND subscriber > hop.s) FROM hop WHERE hop.s IS NOT NULL) SELECT CAST(s AS BLOB) FROM hop WHERE s IS NOT NULL`, Args: args})
}

func (d *sqlite) FindOrphans(
	ctx context.Context, db dialect.Querier, b storage.Box, version string, q storage.Query, found func(queue int, owner int64),
) error {
	table := d.table(b)
	var sb strings.Builder
	queues, args := sqliteQueues(`lane`, q.Lanes)
	sb.WriteString(`WITH RECURSIVE p(version, stale) AS (VALUES (?, ?)), ` + queues + `, ` + d.orphans(b) +
		` SELECT lane.i, orphan.o FROM orphan CROSS JOIN lane WHERE EXISTS (SELECT 1 FROM ` + table +
		` AS r WHERE r.version = ?1 AND r.owner IS orphan.o` + dialect.DueIndexFilter)
	switch {
	case dialect.EverySubscriber(b, q):
		sb.WriteString(` AND r.group_name = lane.g AND r.due_at IS NOT NULL)`)
	case b == storage.Inbox:
		sb.WriteString(` AND r.group_name = lane.g AND r.subscriber = lane.s AND r.due_at <= ` + sqliteNow + ` - ?2)`)
	default:
		sb.WriteString(` AND r.due_at <= ` + sqliteNow + ` - ?2)`)
	}
	return dialect.Query{Text: sb.String(), Args: append([]any{version, dialect.StaleMicros(q)}, args...)}.QueueOwners(ctx, db, found)
}

// sqliteQueues is a list of queues as a table of that name.
func sqliteQueues(name string, queues []storage.Lane) (text string, args []any) {
	n := dialect.Padded(len(queues), dialect.MaxQueues)
	for i, l := range queues {
		args = append(args, i, l.Group, l.Subscriber)
	}
	for range n - len(queues) {
		args = append(args, dialect.NoQueue, "", "")
	}
	return name + `(i, g, s) AS (VALUES ` + dialect.Tuples(n, `(?,?,?)`) + `)`, args
}

// orphans defines a table of the former owners with rows in version ?1. It always
// includes NULL.
func (d *sqlite) orphans(b storage.Box) string {
	table := d.table(b)
	return `hop(o) AS (SELECT min(owner) FROM ` + table +
		` WHERE version = ?1 AND owner > 0 AND due_at IS NOT NULL` + dialect.DueIndexFilter + ` UNION ALL SELECT (SELECT min(owner) FROM ` +
		table + ` WHERE version = ?1 AND owner > hop.o AND due_at IS NOT NULL` + dialect.DueIndexFilter + `) FROM hop WHERE hop.o IS NOT NULL), ` +
		`orphan(o) AS (SELECT o FROM hop WHERE o IS NOT NULL AND NOT EXISTS (SELECT 1 FROM ` + d.instances +
		` WHERE number = hop.o AND ended_at IS NULL) UNION ALL SELECT NULL)`
}

func (d *sqlite) Candidates(b storage.Box, version string, q storage.Query, ps []dialect.QueueOwner) dialect.Query {
	var sb strings.Builder
	var args []any
	for i, p := range ps {
		if i > 0 {
			sb.WriteString(` UNION ALL `)
		}
		l := q.Lanes[p.Lane]
		l.Subscriber = p.Subscriber
		where, wargs := queueOf(b, version, l)
		if p.Owner == 0 {
			where += ` AND owner IS NULL`
		} else {
			where += ` AND owner = ?`
			wargs = append(wargs, p.Owner)
		}
		sb.WriteString(`SELECT ?, seq, coalesce(owner, 0), due_at, size FROM (`)
		args = d.walk(&sb, append(args, p.Lane), b, walk{
			columns: `seq, owner, due_at, length(headers) + length(body) AS size`, where: where, args: wargs, queue: l, stale: q.Stale,
		})
		sb.WriteString(`)`)
	}
	return dialect.Query{Text: sb.String(), Args: args}
}

// CandidatesByID hides the version from the planner with a plus sign. Otherwise it reads all rows of that version
// for more than three ids.
func (d *sqlite) CandidatesByID(b storage.Box, version string, ids []storage.ID) dialect.Query {
	args := paddedArgs(ids)
	return dialect.Query{Text: `SELECT 0, seq, coalesce(owner, 0), due_at, length(headers) + length(body) FROM ` + d.table(b) +
		` AS r WHERE id IN (` + dialect.Placeholders(len(args)) + `) AND +version = ? AND due_at IS NOT NULL AND (owner IS NULL` +
		` OR NOT EXISTS (SELECT 1 FROM ` + d.instances + ` WHERE number = r.owner AND ended_at IS NULL))`, Args: append(args, version)}
}

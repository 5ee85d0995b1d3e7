package pgsql

import (
	"context"
	"encoding/json"
	"math"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// pgQueue is a queue, or a pair of a queue and an owner, as an element of a list
// that is one parameter, whatever its length.
type pgQueue struct {
	I     int    `json:"i"`
	Owner int64  `json:"o"`
	Group string `json:"g"`
	Sub   string `json:"s"`
	At    *int64 `json:"at"` // microseconds; null: from the start
	Seq   int64  `json:"q"`
	Limit int    `json:"n"`
}

func pgQueueOf(i int, owner int64, subscriber string, l storage.Lane) pgQueue {
	p := pgQueue{I: i, Owner: owner, Group: l.Group, Sub: subscriber, Limit: min(l.Limit, math.MaxInt32)}
	if l.After != (storage.Position{}) {
		at := l.After.DueAt.UnixMicro()
		p.At = &at
		p.Seq = l.After.Seq
	}
	return p
}

// queues returns the queues as a table. Without the LIMIT the planner assumes 100 rows,
// which can trigger JIT compilation.
func (a *pgArgs) queues(list []pgQueue) string {
	return a.limitedQueues(list, a.add(len(list), "bigint"))
}

// opaqueQueues hides the number of queues, which the planner takes for ten. A plan for the
// actual number would look cheaper than the cached one, so the server would plan every call.
func (a *pgArgs) opaqueQueues(list []pgQueue) string {
	return a.limitedQueues(list, `(SELECT `+a.add(len(list), "bigint")+`)`)
}

func (a *pgArgs) limitedQueues(list []pgQueue, limit string) string {
	text, err := json.Marshal(list)
	if err != nil {
		panic("gormstore: encode the queues as JSON: " + err.Error()) // it has strings and numbers only
	}
	return `(SELECT * FROM json_to_recordset(` + a.add(string(text), "json") +
		`) AS j(i int, o bigint, g text, s text, at bigint, q bigint, n int) LIMIT ` + limit + `) AS l`
}

// limit returns the limit of each queue: a number, for the planner, where they are all
// the same.
func (a *pgArgs) limit(list []pgQueue) string {
	for _, l := range list {
		if l.Limit != list[0].Limit {
			return `l.n`
		}
	}
	return a.add(list[0].Limit, "bigint")
}

// inQueue is the condition for the rows of a queue, whoever owns them.
func (a *pgArgs) inQueue(b storage.Box, version string) string {
	where := `version = ` + a.add(version, "text")
	if b == storage.Inbox {
		where += ` AND group_name = l.g AND subscriber = l.s`
	}
	return where + dialect.DueIndexFilter
}

// afterPosition is the condition for rows behind the position of a queue.
func afterPosition() string { return `(due_at, seq) > (` + dueAtOrStart("l.at") + `, l.q)` }

// dueAtOrStart converts pgQueue.At to a timestamp.
func dueAtOrStart(at string) string {
	return `coalesce('epoch'::timestamptz + ` + at + ` * interval '1 microsecond', '-infinity')`
}

func (d *postgres) Due(b storage.Box, version string, owner int64, queues []storage.Lane, maxBytes int) dialect.Query {
	var a pgArgs
	list := make([]pgQueue, len(queues))
	for i, l := range queues {
		list[i] = pgQueueOf(i, owner, l.Subscriber, l)
	}
	from := a.queues(list)
	where := a.inQueue(b, version) + ` AND owner = ` + a.add(owner, "bigint")
	rows := `SELECT r.*, sum(octet_length(headers) + octet_length(body)) OVER (ROWS UNBOUNDED PRECEDING)` +
		` - octet_length(headers) - octet_length(body) AS before FROM ` + from + ` CROSS JOIN LATERAL (SELECT ` + pgColumns(b) + ` FROM ` +
		d.table(b) + ` WHERE ` + where + ` AND due_at <= ` + pgNow + ` AND ` + afterPosition() +
		` ORDER BY due_at, seq LIMIT ` + a.limit(list) + `) r`
	limit := int64(math.MaxInt64)
	if maxBytes > 0 {
		limit = int64(maxBytes)
	}
	return fetching(d.replanned(`SELECT `+pgWait("min(r.due_at)")+` FROM `+from+
		` CROSS JOIN LATERAL (SELECT due_at FROM `+d.table(b)+` WHERE `+where+` AND due_at > `+pgNow+
		` ORDER BY due_at LIMIT 1) r HAVING min(r.due_at) IS NOT NULL`+
		` UNION ALL SELECT `+d.afterBarrier(&a, owner, `fields`)+`, headers, body FROM (`+rows+`) r WHERE before <= `+a.add(limit, "bigint"), a))
}

// ByID follows every commit, and planning it would take longer than running it. Its plan can be
// cached because it uses the index even on an empty table: the series makes LIMIT 1 a tiny share
// of the rows, so the planner avoids the sort that a table scan needs.
func (d *postgres) ByID(b storage.Box, ids []storage.ID, owner int64) dialect.Query {
	var a pgArgs
	return fetching(d.cached(`SELECT `+d.afterBarrier(&a, owner, pgFields(b))+`, headers, body FROM unnest(`+a.opaqueIDs(ids)+`) AS k(v) CROSS JOIN LATERAL`+
		` (SELECT m.* FROM `+d.table(b)+` AS m LEFT JOIN LATERAL (SELECT generate_series(1, 1000), m.id) AS series ON true`+
		` WHERE m.id BETWEEN k.v AND k.v ORDER BY m.id LIMIT 1) AS r`+
		` WHERE owner = `+a.add(owner, "bigint")+` AND due_at IS NOT NULL`, a))
}

func (d *postgres) Unmatched(version, group string, after int64, limit int) dialect.Query {
	var a pgArgs
	return fetching(d.replanned(`SELECT `+pgColumns(storage.Inbox)+` FROM `+d.Tables().Received+` WHERE version = `+a.add(version, "text")+
		` AND group_name = `+a.add(group, "text")+` AND subscriber = '' AND expires_at IS NULL`+
		` AND seq > `+a.add(after, "bigint")+` ORDER BY seq LIMIT `+a.add(limit, "bigint"), a))
}

func (d *postgres) Subscribers(ctx context.Context, db dialect.Querier, version, group string, owner int64) ([]string, error) {
	var a pgArgs
	from := `SELECT subscriber FROM ` + d.Tables().Received + ` WHERE version = ` + a.add(version, "text") +
		` AND group_name = ` + a.add(group, "text") + ` AND due_at IS NOT NULL` + dialect.DueIndexFilter
	if owner == 0 {
		from += ` AND owner IS NULL`
	} else {
		from += ` AND owner = ` + a.add(owner, "bigint")
	}
	const first = ` ORDER BY owner, group_name, subscriber LIMIT 1`
	return dialect.ReadAll[string](ctx, db, d.replanned(`WITH RECURSIVE hop(s) AS ((`+from+first+`) UNION ALL SELECT (`+from+
		` AND subscriber > hop.s`+first+`) FROM hop WHERE hop.s IS NOT NULL) SELECT s FROM hop WHERE s IS NOT NULL`, a))
}

func (d *postgres) FindOrphans(
	ctx context.Context, db dialect.Querier, b storage.Box, version string, q storage.Query, found func(queue int, owner int64),
) error {
	var a pgArgs
	first := d.firstRowsOf(b)
	with, from := d.orphans(&a, first.table, b, version, q)
	return first.finish(with+` SELECT l.i, orphan.o`+from, a).QueueOwners(ctx, db, found)
}

// orphans joins each queue, l, with the former owners, orphan, that have rows in it.
func (d *postgres) orphans(a *pgArgs, table string, b storage.Box, version string, q storage.Query) (with, from string) {
	list := make([]pgQueue, len(q.Lanes))
	for i, l := range q.Lanes {
		list[i] = pgQueueOf(i, 0, l.Subscriber, l)
	}
	inVersion := `version = ` + a.add(version, "text")
	due := ` AND due_at IS NOT NULL`
	if !dialect.EverySubscriber(b, q) {
		due = ` AND due_at <= ` + pgNow + ` - ` + pgSpan(a.add(dialect.StaleMicros(q), "bigint"))
	}
	queue := inVersion + dialect.DueIndexFilter
	if b == storage.Inbox {
		queue += ` AND group_name = l.g`
		if !dialect.EverySubscriber(b, q) {
			queue += ` AND subscriber = l.s`
		}
	}
	// EXISTS might be hashed, which scans the table; a subquery with LIMIT is not. The
	// ORDER BY forces the index: the planner knows that most rows are unowned, but not
	// that those are terminal.
	order := ` ORDER BY owner, due_at LIMIT 1)`
	if b == storage.Inbox {
		order = ` ORDER BY owner, group_name, subscriber, due_at LIMIT 1)`
	}
	has := func(owner string) string {
		return `(SELECT true FROM ` + table + ` WHERE ` + queue + ` AND owner ` + owner + due + order
	}
	// Scan only the gaps between live owners, whose own ranges are full of dead tuples
	// until a VACUUM.
	hop := func(above, below string) string {
		return `(SELECT owner FROM ` + table + ` WHERE ` + inVersion + dialect.DueIndexFilter + ` AND due_at IS NOT NULL AND owner > ` + above +
			` AND owner < ` + below + ` ORDER BY owner LIMIT 1)`
	}
	// The arrays hide their sizes from the planner. It would expect 100 former owners per
	// live one, and with many instances or queues JIT-compile every poll.
	with = `WITH RECURSIVE living(number) AS (SELECT unnest(ARRAY(SELECT number FROM ` + d.Tables().Instances + ` WHERE ended_at IS NULL))),` +
		` gap(lo, hi) AS (SELECT coalesce(lag(number) OVER (ORDER BY number), 0), number FROM living` +
		` UNION ALL SELECT coalesce(max(number), 0), ` + pgMaxBigint + ` FROM living),` +
		` hop(o, hi) AS (SELECT ` + hop("lo", "hi") + `, hi FROM gap UNION ALL SELECT ` + hop("hop.o", "hop.hi") +
		`, hop.hi FROM hop WHERE hop.o IS NOT NULL),` +
		` orphan(o) AS (SELECT unnest(ARRAY(SELECT o FROM hop WHERE o IS NOT NULL)) UNION ALL SELECT NULL)`
	return with, ` FROM orphan CROSS JOIN ` + a.opaqueQueues(list) +
		` WHERE CASE WHEN orphan.o IS NULL THEN ` + has(`IS NULL`) + ` ELSE ` + has(`= orphan.o`) + ` END`
}

// pgMaxBigint is more than any number of an instance.
const pgMaxBigint = `9223372036854775807`

func (d *postgres) Candidates(b storage.Box, version string, q storage.Query, ps []dialect.QueueOwner) dialect.Query {
	var a pgArgs
	list := make([]pgQueue, len(ps))
	for i, p := range ps {
		list[i] = pgQueueOf(p.Lane, p.Owner, p.Subscriber, q.Lanes[p.Lane])
	}
	from := a.queues(list)
	rows := `SELECT seq, due_at, octet_length(headers) + octet_length(body) AS size FROM ` + d.table(b) + ` WHERE ` +
		a.inQueue(b, version) + ` AND due_at <= ` + pgNow + ` - ` + pgSpan(a.add(dialect.StaleMicros(q), "bigint")) + ` AND ` + afterPosition()
	limit := ` LIMIT ` + a.limit(list)
	// The planner does not treat owner IS NULL as a constant, so the order must name all
	// columns of the index.
	unowned := ` ORDER BY owner, due_at, seq`
	if b == storage.Inbox {
		unowned = ` ORDER BY owner, group_name, subscriber, due_at, seq`
	}
	// Locking the unowned rows at once gives different ones to instances that poll together.
	lock := ` FOR UPDATE SKIP LOCKED`
	if q.Stale > 0 { // this is also read outside a transaction
		lock = ``
	}
	return d.replanned(`SELECT l.i, c.seq, l.o, `+pgMicros("c.due_at")+`, c.size FROM `+from+` CROSS JOIN LATERAL (`+
		`(`+rows+` AND owner = l.o ORDER BY due_at, seq`+limit+`) UNION ALL SELECT * FROM (`+rows+` AND l.o = 0 AND owner IS NULL`+
		unowned+limit+lock+`) AS u) c`, a)
}

// CandidatesByID: OFFSET 0 lets the ids alone choose the index. Where a table was
// never analyzed, the planner takes the condition on the version for the better
// one, and reads all rows of it.
func (d *postgres) CandidatesByID(b storage.Box, version string, ids []storage.ID) dialect.Query {
	var a pgArgs
	return d.replanned(`SELECT 0, seq, coalesce(owner, 0), `+pgMicros("due_at")+`, octet_length(headers) + octet_length(body) FROM (SELECT * FROM `+
		d.table(b)+` WHERE `+d.idIn(&a, ids)+` OFFSET 0) AS r WHERE version = `+a.add(version, "text")+
		` AND due_at IS NOT NULL AND (owner IS NULL OR (SELECT true FROM `+d.Tables().Instances+
		` WHERE number = r.owner AND ended_at IS NULL LIMIT 1) IS NULL)`, a)
}

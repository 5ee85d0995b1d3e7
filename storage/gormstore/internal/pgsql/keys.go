package pgsql

import (
	"context"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// pgHead lists what the steps of a walk over heads carry.
const pgHead = `seq, ordering_key, id, owner, due_at, octet_length(headers) + octet_length(body) AS size`

// keyQueue is the condition for the unfinished rows with a key of a queue.
func (a *pgArgs) keyQueue(b storage.Box, version string, q storage.HeadQuery) string {
	where := `expires_at IS NULL AND version = ` + a.add(version, "text")
	if b == storage.Inbox {
		where += ` AND group_name = ` + a.add(q.Group, "text") + ` AND subscriber = ` + a.add(q.Subscriber, "text")
	}
	return where
}

// headColumns selects from pgHead what dialect.ScanHead reads.
func (d *postgres) headColumns() string {
	return `seq, ordering_key, uuid_send(id), owner, (SELECT true FROM ` + d.Tables().Instances +
		` WHERE number = owner AND ended_at IS NULL LIMIT 1) IS NOT NULL, ` + pgMicros("due_at") + `, ` + pgMicros("due_at - "+pgNow) + `, size`
}

// firstRows is a table of the rows for a query by keys. It uses BETWEEN and orders by key, which only
// the key index can satisfy. With ordering_key = k, the planner might scan the primary key.
func (d *postgres) firstRows(a *pgArgs, b storage.Box, version string, q storage.HeadQuery, columns string) string {
	return `(SELECT h.* FROM ` + a.names(q.Keys) + ` CROSS JOIN LATERAL (SELECT ` + columns + ` FROM ` + d.table(b) + ` WHERE ` + a.keyQueue(b, version, q) +
		` AND ordering_key BETWEEN n.name AND n.name ORDER BY ordering_key, seq LIMIT ` + a.add(max(1, q.Depth), "bigint") + `) AS h) AS h`
}

func (d *postgres) Heads(ctx context.Context, db dialect.Querier, b storage.Box, version string, q storage.HeadQuery) ([]dialect.Head, error) {
	var a pgArgs
	answer := `SELECT ` + d.headColumns() + ` FROM `
	if len(q.Keys) > 0 {
		text := answer + d.firstRows(&a, b, version, q, pgHead)
		return dialect.ReadHeads(ctx, db, d.replanned(text, a))
	}
	queue := a.keyQueue(b, version, q)
	const first = ` ORDER BY ordering_key, seq LIMIT 1`
	step := `SELECT ` + pgHead + ` FROM ` + d.table(b) + ` WHERE ` + queue + ` AND ordering_key `
	return dialect.ReadHeads(ctx, db, d.replanned(`WITH RECURSIVE hop AS ((SELECT 1 AS n, h.* FROM (`+step+`> `+a.add(dialect.NotNull([]byte(q.After)), "bytea")+first+
		`) AS h) UNION ALL SELECT hop.n + 1, h.* FROM hop CROSS JOIN LATERAL (`+step+`> hop.ordering_key`+first+
		`) AS h WHERE hop.n < `+a.add(q.Limit, "bigint")+`) `+answer+`hop`, a))
}

// DueKeys hides its filter in a CASE. If the planner expected few matches, it would read all keys
// for each page. The subqueries compute the bounds once.
func (d *postgres) DueKeys(b storage.Box, version string, q storage.HeadQuery, beyond int64) dialect.Query {
	var a pgArgs
	return d.replanned(`SELECT ordering_key FROM `+d.table(b)+` WHERE `+a.keyQueue(b, version, q)+
		` AND ordering_key > `+a.add(dialect.NotNull([]byte(q.After)), "bytea")+
		` AND CASE WHEN due_at <= (SELECT `+pgNow+` + `+pgSpan(a.add(q.DueWithin.Microseconds(), "bigint"))+`) THEN true`+
		` ELSE due_at > (SELECT `+pgNow+` + `+pgSpan(a.add(beyond, "bigint"))+`) END`+
		` ORDER BY ordering_key, seq LIMIT `+a.add(q.Limit, "bigint"), a)
}

func (d *postgres) KeySubscribers(ctx context.Context, db dialect.Querier, version, group string) ([]string, error) {
	var a pgArgs
	from := `SELECT min(subscriber) FROM ` + d.Tables().Received + ` WHERE version = ` + a.add(version, "text") +
		` AND group_name = ` + a.add(group, "text") + ` AND ordering_key IS NOT NULL AND expires_at IS NULL`
	return dialect.ReadAll[string](ctx, db, d.replanned(`WITH RECURSIVE hop(s) AS ((`+from+`) UNION ALL SELECT (`+from+
		` AND subscriber > hop.s) FROM hop WHERE hop.s IS NOT NULL) SELECT s FROM hop WHERE s IS NOT NULL`, a))
}

func (d *postgres) KeysOwned(version, group, subscriber string, numbers []int64) dialect.Query {
	var a pgArgs
	return d.replanned(`SELECT owner FROM `+d.Tables().Received+` WHERE `+a.keyQueue(storage.Inbox, version, storage.HeadQuery{Group: group, Subscriber: subscriber})+
		` AND ordering_key IS NOT NULL AND owner = ANY(`+a.add(pgNumbers(numbers), "bigint[]")+`) LIMIT 1`, a)
}

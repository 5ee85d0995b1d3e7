package pgsql

import (
	"context"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// keyQueue is the condition for the unfinished rows with a key of a queue.
func (a *pgArgs) keyQueue(b storage.Box, version string, q storage.HeadQuery) string {
	where := `expires_at IS NULL AND version = ` + a.add(version, "text")
	if b == storage.Inbox {
		where += ` AND group_name = ` + a.add(q.Group, "text") + ` AND subscriber = ` + a.add(q.Subscriber, "text")
	}
	return where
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

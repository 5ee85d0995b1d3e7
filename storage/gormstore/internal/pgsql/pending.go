package pgsql

import (
	"context"
	"strconv"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

func (d *postgres) Pending(ctx context.Context, db dialect.Querier, at dialect.Scope, _ *dialect.KnownOwners, g dialect.PendingQuery) (dialect.Pending, error) {
	var a pgArgs
	first := d.firstRowsOf(at.Box)
	table := first.table
	with, parts := ``, ` SELECT `+strconv.Itoa(dialect.PendingHeartbeat)+`, number, `+pgMicros("beat_at")+`, lease, (beat_at + `+pgSpan("lease")+` <= `+pgNow+
		`)::int::bigint FROM `+d.Tables().Instances+` WHERE ended_at IS NULL`
	see := func(kind int, value, from string) {
		parts += ` UNION ALL (SELECT ` + strconv.Itoa(kind) + `, ` + value + `, 0, 0, 0` + from + `)`
	}
	if len(g.Own) > 0 {
		from := ` FROM ` + a.opaqueQueues(pgQueues(g.Own)) + ` CROSS JOIN LATERAL (SELECT due_at FROM ` + table + ` WHERE ` +
			a.inQueue(at.Box, at.Version) + ` AND due_at IS NOT NULL AND owner = ` + a.add(at.Owner, "bigint") + ` ORDER BY due_at LIMIT 1) r`
		if at.Box == storage.Inbox && len(g.Own) > 1 { // an idle member owns no row, and one lookup then saves one for each subscription
			from += ` WHERE (SELECT true FROM ` + table + ` WHERE version = ` + a.add(at.Version, "text") + dialect.DueIndexFilter +
				` AND due_at IS NOT NULL AND owner = ` + a.add(at.Owner, "bigint") + ` ORDER BY group_name, subscriber, due_at LIMIT 1)`
		}
		see(dialect.PendingOwn, pgMicros("min(r.due_at) - "+pgNow), from+` HAVING min(r.due_at) IS NOT NULL`)
	}
	if len(g.Orphans) > 0 {
		var from string
		with, from = d.orphans(&a, table, at.Box, at.Version, storage.Query{Lanes: g.Orphans})
		see(dialect.PendingOrphan, `coalesce(orphan.o, 0)`, from+` LIMIT 1`)
	}
	if len(g.Keys) > 0 {
		queue := `version = ` + a.add(at.Version, "text")
		order := ` ORDER BY ordering_key, seq`
		if at.Box == storage.Inbox {
			queue += ` AND group_name = l.g AND subscriber = l.s`
		}
		see(dialect.PendingKey, `0`, ` FROM `+a.opaqueQueues(pgQueues(g.Keys))+` WHERE (SELECT true FROM `+table+` WHERE `+queue+
			` AND ordering_key IS NOT NULL AND expires_at IS NULL`+order+` LIMIT 1) LIMIT 1`)
	}
	if len(g.Groups) > 0 {
		// With an equality, the order would be that of seq alone, which the primary key provides too.
		const group = `convert_from(n.name, 'UTF8')`
		see(dialect.PendingUnmatched, `0`, ` FROM `+a.names(g.Groups)+` WHERE (SELECT true FROM `+table+` WHERE version = `+a.add(at.Version, "text")+
			` AND group_name BETWEEN `+group+` AND `+group+` AND subscriber = '' AND expires_at IS NULL ORDER BY group_name, seq LIMIT 1) LIMIT 1`)
	}
	return first.finish(with+parts, a).Pending(ctx, db)
}

func pgQueues(queues []storage.Lane) []pgQueue {
	list := make([]pgQueue, len(queues))
	for i, l := range queues {
		list[i] = pgQueueOf(i, 0, l.Subscriber, storage.Lane{Group: l.Group})
	}
	return list
}

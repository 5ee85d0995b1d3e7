package sqlitesql

import (
	"context"
	"strconv"
	"strings"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

func (d *sqlite) Pending(ctx context.Context, db dialect.Querier, at dialect.Scope, _ *dialect.KnownOwners, g dialect.PendingQuery) (dialect.Pending, error) {
	var tables, parts []string
	args := []any{at.Version, at.Owner}
	table := d.table(at.Box)
	list := func(name string, queues []storage.Lane) {
		text, largs := sqliteQueues(name, queues)
		tables = append(tables, text)
		args = append(args, largs...)
	}
	see := func(kind int, value, from string) {
		parts = append(parts, `SELECT `+strconv.Itoa(kind)+`, `+value+`, 0, 0, 0 FROM `+from)
	}
	in := func(queue string) string {
		if at.Box == storage.Outbox {
			return `version = ?1`
		}
		return `version = ?1 AND group_name = ` + queue + `.g AND subscriber = ` + queue + `.s`
	}
	parts = append(parts, `SELECT `+strconv.Itoa(dialect.PendingHeartbeat)+`, number, beat_at, lease, beat_at + lease <= `+sqliteNow+
		` FROM `+d.instances+` WHERE ended_at IS NULL`)
	if len(g.Own) > 0 {
		list(`own`, g.Own)
		see(dialect.PendingOwn, `d - `+sqliteNow, `(SELECT (SELECT min(due_at) FROM `+table+` WHERE `+in(`own`)+
			` AND owner = ?2 AND due_at IS NOT NULL`+dialect.DueIndexFilter+`) AS d FROM own WHERE i >= 0) WHERE d IS NOT NULL`)
	}
	if len(g.Orphans) > 0 {
		list(`lane`, g.Orphans)
		tables = append(tables, d.orphans(at.Box))
		see(dialect.PendingOrphan, `coalesce(orphan.o, 0)`, `orphan CROSS JOIN lane WHERE lane.i >= 0 AND EXISTS (SELECT 1 FROM `+table+
			` WHERE `+in(`lane`)+` AND owner IS orphan.o AND due_at <= `+sqliteNow+dialect.DueIndexFilter+`)`)
	}
	if len(g.Keys) > 0 {
		list(`keyed`, g.Keys)
		see(dialect.PendingKey, `0`, `keyed WHERE i >= 0 AND EXISTS (SELECT 1 FROM `+table+` WHERE `+in(`keyed`)+` AND `+dialect.KeyIndexFilter+`)`)
	}
	if len(g.Groups) > 0 {
		groups := make([]storage.Lane, len(g.Groups))
		for i, name := range g.Groups {
			groups[i].Group = name
		}
		list(`unmatched`, groups)
		see(dialect.PendingUnmatched, `0`, `unmatched WHERE i >= 0 AND EXISTS (SELECT 1 FROM `+table+
			` WHERE version = ?1 AND group_name = unmatched.g AND subscriber = '' AND expires_at IS NULL)`)
	}
	return dialect.Query{Text: `WITH RECURSIVE p(version, number) AS (VALUES (?, ?)), ` + strings.Join(tables, `, `) + ` ` + strings.Join(parts, ` UNION ALL `), Args: args}.
		Pending(ctx, db)
}

package dialect

import (
	"github.com/capbus/gocap/storage"
)

// Count scans up to limit rows along an index, and returns version, group,
// topic, status, whether terminal, whether there is a key, whether held, a number of rows, how many
// of them are not due yet, and the microseconds until the first of those is.
// With bySubscriber, the inbox's subscriber replaces the topic.
func (o OperatorSQL) Count(ix Index, in Ranges, limit int, bySubscriber bool) Query {
	name := `name`
	if bySubscriber {
		name = `subscriber`
	}
	group := `''`
	if o.Box == storage.Inbox {
		group = `group_name`
	}
	where, order := o.IndexScan(ix, in)
	rows := o.FirstRows(`SELECT version AS v, `+group+` AS g, `+name+` AS n, status AS st, expires_at IS NOT NULL AS fin, ordering_key IS NOT NULL AS keyed, `+
		`status = 3 AND `+o.isHeld()+` AS holds, CASE WHEN due_at > `+o.Now()+` THEN due_at END AS later FROM `+o.From(ix)+` WHERE `+where+` ORDER BY `+order, limit)
	return o.Query(`SELECT ` + o.Text(`v`) + `, ` + o.Text(`g`) + `, ` + o.Text(`n`) + `, st, fin, keyed, holds, count(*), ` +
		`count(later), COALESCE(` + o.Until(`min(later)`) + `, 0) FROM (` + rows + `) AS c GROUP BY v, g, n, st, fin, keyed, holds`)
}

// LiveInstances selects the version, transport, destination, lease and number of live instances.
func (o OperatorSQL) LiveInstances(version string) Query {
	where := ` WHERE box = ` + o.Add(o.Box.String(), "text")
	if version != "" {
		where += ` AND version = ` + o.Add(version, "text")
	}
	return o.Query(`SELECT ` + o.Text(`version`) + `, ` + o.Text(`transport`) + `, ` + o.Text(`destination`) + `, lease, number FROM ` + o.InstanceTable() + where +
		` AND ended_at IS NULL AND ` + o.Until(`beat_at`) + ` + lease > 0`)
}

package dialect

import (
	"strconv"
	"time"

	"github.com/capbus/gocap/storage"
)

// Count scans up to limit rows along an index, and returns version, group,
// topic, status, whether terminal, whether there is a key, whether held, whether withdrawn, whether it expires, a number
// of rows, how many of them are not due yet, and the microseconds until the first of those is.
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
	withdrawn := o.isWithdrawn() // its parameters come before those of the scan
	where, order := o.IndexScan(ix, in)
	if ix == ByFailed {
		order += ` DESC` // a new failure must be found however many old ones there are
	}
	rows := o.FirstRows(`SELECT version AS v, `+group+` AS g, `+name+` AS n, status AS st, expires_at IS NOT NULL AS fin, ordering_key IS NOT NULL AS keyed, `+
		`status = 3 AND `+o.isHeld()+` AS holds, `+withdrawn+` AS withdrawn, `+
		`expires_at IS NOT NULL AND expires_at <= `+KeptFrom(o)+` AS expiring, CASE WHEN due_at > `+o.Now()+` THEN due_at END AS later FROM `+o.From(ix)+` WHERE `+where+` ORDER BY `+order, limit)
	return o.Query(`SELECT ` + o.Text(`v`) + `, ` + o.Text(`g`) + `, ` + o.Text(`n`) + `, st, fin, keyed, holds, withdrawn, expiring, count(*), ` +
		`count(later), COALESCE(` + o.Until(`min(later)`) + `, 0) FROM (` + rows + `) AS c GROUP BY v, g, n, st, fin, keyed, holds, withdrawn, expiring`)
}

// isWithdrawn is the condition of Record.Withdrawn for failed rows. It reads the error and the headers of no others.
func (o OperatorSQL) isWithdrawn() string {
	return `CASE WHEN status <> 3 OR expires_at IS NULL THEN 1 = 0 WHEN ` + o.HasPrefix(`last_error`, storage.GivenUpError) +
		` OR headers = ` + o.erasedContent() + ` THEN 1 = 1 ELSE 1 = 0 END`
}

// KeptFrom returns the expiry after which a row is kept forever. It is a constant, so that every planner uses it
// as the bound of an index. It changes once a year, which keeps statements cached.
func KeptFrom(w Builder) string {
	const year = 365 * 24 * time.Hour
	return w.Timestamp(strconv.FormatInt(time.Now().Add(storage.KeptForeverFrom).Truncate(year).UnixMicro(), 10))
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

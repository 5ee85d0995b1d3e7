package dialect

import "github.com/capbus/gocap/storage"

// BlockedKeys scans up to most rows of the index of keys. For up to limit keys, the blocked ones first, it returns
// the id of the head, whether the key is blocked, its number of rows, the number of all scanned rows, and that of all blocked keys.
func (o OperatorSQL) BlockedKeys(in Ranges, most, limit int) Query {
	queue := `version, ordering_key`
	if o.Box == storage.Inbox {
		queue += `, group_name, subscriber`
	}
	where, order := o.IndexScan(ByKey, in)
	rows := o.FirstRows(`SELECT `+queue+`, seq, CASE WHEN status = 3 OR due_at > `+o.Now()+` THEN seq END AS blocking FROM `+o.From(ByKey)+
		` WHERE `+where+` ORDER BY `+order, most)
	// MySQL's index also has the rows that match no subscription, which have no key.
	blocked := `CASE WHEN ordering_key IS NOT NULL AND count(*) > 1 AND min(blocking) = min(seq) THEN 1 ELSE 0 END`
	keys := `SELECT min(seq) AS head, ` + blocked + ` AS blocked, count(*) AS n, sum(count(*)) OVER () AS total, sum(` + blocked + `) OVER () AS all_blocked FROM (` + rows + `) AS c GROUP BY ` + queue +
		` ORDER BY blocked DESC, head LIMIT ` + o.Add(limit, "bigint")
	return o.Query(`SELECT ` + o.ID() + `, k.blocked, k.n, k.total, k.all_blocked FROM (` + keys + `) AS k JOIN ` + o.Table() + ` AS r ON r.seq = k.head ORDER BY k.head`)
}

package dialect

import (
	"strings"

	"github.com/capbus/gocap/storage"
)

// KeyHeadFinder is implemented by every Dialect that is no HeadLoader.
type KeyHeadFinder interface {
	// KeyHeads looks up each key in each subscription, and selects the subscriber, key, seq and id of the heads.
	KeyHeads(q storage.KeyHeadQuery) Query
}

// ScanForKeys reads up to most entries of the index ByKey, from the first subscription of q to its last. It selects
// how many it has read, and the last one's subscriber. Then come the subscriber, key, seq and id of each head of
// q.Keys among them, which are NULL if there is none.
func (o OperatorSQL) ScanForKeys(q storage.KeyHeadQuery, most int) Query {
	in := Ranges{Versions: []string{q.Version}}
	for _, subscriber := range q.Subscribers {
		in.Lanes = append(in.Lanes, KeyedQueue{Version: q.Version, Group: q.Group, Subscriber: subscriber})
	}
	where, order := o.IndexScan(ByKey, in)
	entries := o.FirstRows(`SELECT subscriber AS sub, `+o.IndexedKey()+` AS k, seq AS n FROM `+o.From(ByKey)+` WHERE `+where+` ORDER BY `+order, most)
	keys := make([]string, Padded(len(q.Keys), MaxRows)) // so that a driver prepares few different statements
	for i := range keys {
		keys[i] = o.Add([]byte(q.Keys[min(i, len(q.Keys)-1)]), "bytea")
	}
	return o.Query(`WITH s AS (` + entries + `) SELECT e.n, ` + o.Text(`e.last`) + `, ` + o.Text(`h.sub`) + `, h.k, h.n, (SELECT ` + o.ID() + ` FROM ` + o.Table() + ` AS r WHERE r.seq = h.n)` +
		` FROM (SELECT count(*) AS n, max(sub) AS last FROM s) AS e` +
		` LEFT JOIN (SELECT sub, k, min(n) AS n FROM s WHERE k IN (` + strings.Join(keys, `, `) + `) GROUP BY sub, k) AS h ON 1 = 1`)
}

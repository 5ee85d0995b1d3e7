package mysqlsql

import (
	"context"
	"database/sql"
	"slices"
	"strings"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// mysqlStep is how many entries of the index on keys one statement reads.
const mysqlStep = 256

// mysqlDeepKeys is the most keys for which Heads follows Depth. Each takes a subquery.
const mysqlDeepKeys = 64

// keyQueue is the condition for the unfinished rows with a key of a queue; the
// empty open_key is that of rows which matched no subscription.
func (d *mysql) keyQueue(b storage.Box, version, group, subscriber string) (string, []any) {
	if b == storage.Inbox {
		return "version = ? AND group_name = ? AND subscriber = ?", []any{[]byte(version), []byte(group), []byte(subscriber)}
	}
	return "version = ?", []any{[]byte(version)}
}

// keyPosition is the first row of a key, as it was found.
type keyPosition struct {
	key []byte
	seq int64
}

// Heads reads the index in stretches, because MySQL cannot skip-scan in one statement,
// and then loads the rows. If a row became terminal in between, it finds the key's
// next row: a short page would be taken for the last one.
func (d *mysql) Heads(ctx context.Context, db dialect.Querier, b storage.Box, version string, q storage.HeadQuery) ([]dialect.Head, error) {
	if q.Depth > 1 && len(q.Keys) > 0 && len(q.Keys) <= mysqlDeepKeys {
		return d.firstRows(ctx, db, b, version, q)
	}
	var all []dialect.Head
	for limit := q.Limit; ; q.Limit = limit - len(all) {
		places, more, err := d.positions(ctx, db, b, version, q)
		if more {
			q.After = string(places[len(places)-1].key)
		}
		for err == nil && len(places) > 0 {
			moved := storage.HeadQuery{Group: q.Group, Subscriber: q.Subscriber}
			if moved.Keys, err = d.load(ctx, db, b, places, &all); err != nil || len(moved.Keys) == 0 {
				break
			}
			places, err = d.positionsOf(ctx, db, b, version, moved)
		}
		if err != nil {
			return nil, err
		}
		if !more || len(all) >= limit {
			slices.SortFunc(all, func(a, b dialect.Head) int { return strings.Compare(a.Key, b.Key) })
			return all, nil
		}
	}
}

// selectHeads joins the owners, because the server then looks one up only when it differs from that of
// the previous row. MySQL would run a subquery for every row.
func (d *mysql) selectHeads(b storage.Box, index string) string {
	return "SELECT seq, ordering_key, id, owner, i.number IS NOT NULL, due_at, due_at - " + mysqlNow + ", size FROM " + d.table(b) + " AS r" + index +
		" LEFT JOIN " + d.Tables().Instances + " AS i FORCE INDEX (PRIMARY) ON i.number = r.owner AND i.ended_at IS NULL"
}

// firstRows reads several rows of each key in one statement, and so from one snapshot.
func (d *mysql) firstRows(ctx context.Context, db dialect.Querier, b storage.Box, version string, q storage.HeadQuery) ([]dialect.Head, error) {
	where, queue := d.keyQueue(b, version, q.Group, q.Subscriber)
	var args []any
	for _, key := range q.Keys {
		args = append(append(args, queue...), []byte(key), q.Depth)
	}
	one := "(" + d.selectHeads(b, mysqlByKey) + " WHERE r." + where + " AND open_key = ? ORDER BY seq LIMIT ?)"
	return dialect.ReadHeads(ctx, db, dialect.Query{Text: one + strings.Repeat(" UNION ALL "+one, len(q.Keys)-1), Args: args})
}

// positions finds the first rows of the keys that are asked for; more: there may be
// further keys behind them.
func (d *mysql) positions(
	ctx context.Context, db dialect.Querier, b storage.Box, version string, q storage.HeadQuery,
) (list []keyPosition, more bool, err error) {
	if len(q.Keys) > 0 {
		list, err = d.positionsOf(ctx, db, b, version, q)
		return list, false, err
	}
	list, err = d.positionsAfter(ctx, db, b, version, q)
	return list, len(list) >= q.Limit, err
}

// load reads the rows, and returns the keys of those that are now terminal or deleted.
func (d *mysql) load(ctx context.Context, db dialect.Querier, b storage.Box, places []keyPosition, all *[]dialect.Head) ([]string, error) {
	there := make(map[int64]bool, len(places))
	err := dialect.Batches(places, dialect.MaxRows, func(part []keyPosition) error {
		args := make([]any, len(part))
		for i, p := range part {
			args[i] = p.seq
		}
		found, err := dialect.ReadHeads(ctx, db, dialect.Query{Text: d.selectHeads(b, mysqlBySeq) +
			" WHERE seq IN (" + dialect.Placeholders(len(part)) + ") AND open_key IS NOT NULL", Args: args})
		for _, h := range found {
			there[h.Seq] = true
		}
		*all = append(*all, found...)
		return err
	})
	var missing []string
	for _, p := range places {
		if !there[p.seq] {
			missing = append(missing, string(p.key))
		}
	}
	return missing, err
}

// positionsOf finds the first rows of keys. Ordered by seq alone, MySQL 8.0 would sort all rows of each key.
func (d *mysql) positionsOf(ctx context.Context, db dialect.Querier, b storage.Box, version string, q storage.HeadQuery) ([]keyPosition, error) {
	where, args := d.keyQueue(b, version, q.Group, q.Subscriber)
	list, keys := byteList(len(q.Keys), func(i int) []byte { return []byte(q.Keys[i]) })
	var places []keyPosition
	err := dialect.Query{Text: "SELECT k.v, (SELECT seq FROM " + d.table(b) + mysqlByKey + " WHERE " + where +
		" AND open_key = k.v ORDER BY open_key, seq LIMIT 1) FROM " + list + " AS k", Args: append(args, keys...)}.
		Each(ctx, db, func(rows *sql.Rows) error {
			var key []byte
			var seq sql.NullInt64
			err := rows.Scan(&key, &seq)
			if seq.Valid {
				places = append(places, keyPosition{key, seq.Int64})
			}
			return err
		})
	return places, err
}

// KeyHeads implements dialect.KeyHeadFinder.
func (d *mysql) KeyHeads(q storage.KeyHeadQuery) dialect.Query {
	subscribers, subscriberArgs := byteList(len(q.Subscribers), func(i int) []byte { return []byte(q.Subscribers[i]) })
	keys, keyArgs := byteList(len(q.Keys), func(i int) []byte { return []byte(q.Keys[i]) })
	table := d.table(storage.Inbox)
	first := "SELECT seq FROM " + table + mysqlByKey + " WHERE version = ? AND group_name = ? AND subscriber = s.v AND open_key = k.v ORDER BY subscriber, open_key, seq LIMIT 1"
	return dialect.Query{
		Text: "SELECT r.subscriber, r.ordering_key, r.seq, r.id FROM " + subscribers + " AS s STRAIGHT_JOIN " + keys + " AS k STRAIGHT_JOIN " + table + " AS r" + mysqlBySeq +
			" ON r.seq = (" + first + ")",
		Args: slices.Concat(subscriberArgs, keyArgs, []any{[]byte(q.Version), []byte(q.Group)}),
	}
}

// positionsAfter finds the first rows of the keys behind one. After a stretch of long keys, it reads
// one entry per key for a while, and for longer each time that this happens in a row. It reads a full
// stretch only after one of short keys.
func (d *mysql) positionsAfter(ctx context.Context, db dialect.Querier, b storage.Box, version string, q storage.HeadQuery) ([]keyPosition, error) {
	where, args := d.keyQueue(b, version, q.Group, q.Subscriber)
	last := []byte(q.After)
	var places []keyPosition
	const firstSkips, longKey = 8, 32 // a long key has that many entries or more
	for skips, nextSkips, stretch := 0, firstSkips, longKey; ; {
		n := 0
		known := len(places)
		entries := stretch
		if skips > 0 {
			entries = 1
		}
		step := dialect.Query{Text: "SELECT open_key, seq FROM " + d.table(b) + mysqlByKey + " WHERE " + where +
			" AND open_key > ? ORDER BY open_key, seq LIMIT ?", Args: append(args[:len(args):len(args)], dialect.NotNull(last), entries)}
		err := step.Each(ctx, db, func(rows *sql.Rows) error {
			var p keyPosition
			if err := rows.Scan(&p.key, &p.seq); err != nil {
				return err
			}
			n++
			if string(p.key) != string(last) && len(places) < q.Limit {
				places = append(places, p)
				last = p.key
			}
			return nil
		})
		if err != nil || n < entries || len(places) >= q.Limit {
			return places, err
		}
		switch {
		case skips > 0:
			skips--
		case len(places)-known <= entries/longKey:
			skips = nextSkips
			nextSkips = 16 * nextSkips
			stretch = longKey
		default:
			nextSkips = firstSkips
			stretch = mysqlStep
		}
	}
}

func (d *mysql) DueKeys(b storage.Box, version string, q storage.HeadQuery, beyond int64) dialect.Query {
	where, args := d.keyQueue(b, version, q.Group, q.Subscriber)
	return dialect.SQL("SELECT open_key FROM "+d.table(b)+mysqlByKey+" WHERE "+where+" AND open_key > ?"+
		" AND (due_at <= "+mysqlNow+" + ? OR due_at > "+mysqlNow+" + ?) ORDER BY open_key, seq LIMIT ?",
		append(args, dialect.NotNull([]byte(q.After)), q.DueWithin.Microseconds(), beyond, q.Limit)...)
}

// KeySubscribers checks each subscriber separately. A single search would scan the
// retained rows, which are in the index too.
func (d *mysql) KeySubscribers(ctx context.Context, db dialect.Querier, version, group string) ([]string, error) {
	var found []string
	last := []byte{} // rows that matched none have the empty one
	for {
		next, err := dialect.ReadAll[[]byte](ctx, db, dialect.SQL("SELECT subscriber FROM "+d.Tables().Received+mysqlByKey+
			" WHERE version = ? AND group_name = ? AND subscriber > ? ORDER BY subscriber LIMIT 1",
			[]byte(version), []byte(group), last))
		if err != nil || len(next) == 0 {
			return found, err
		}
		last = next[0]
		where, args := d.keyQueue(storage.Inbox, version, group, string(last))
		some, err := dialect.ReadAll[int64](ctx, db, dialect.Query{Text: "SELECT 1 FROM " + d.Tables().Received + mysqlByKey + " WHERE " + where + " AND open_key > '' LIMIT 1", Args: args})
		if err != nil {
			return found, err
		}
		if len(some) > 0 {
			found = append(found, string(last))
		}
	}
}

func (d *mysql) KeysOwned(version, group, subscriber string, numbers []int64) dialect.Query {
	where, args := d.keyQueue(storage.Inbox, version, group, subscriber)
	return dialect.Query{Text: "SELECT owner FROM " + d.Tables().Received + mysqlByKey + " WHERE " + where +
		" AND open_key > '' AND owner IN (" + dialect.Placeholders(len(numbers)) + ") LIMIT 1", Args: append(args, dialect.Args(numbers)...)}
}

// keyedQueues finds where a version may have unfinished rows with a key, at most
// MaxScannedQueues. Rows that match no subscription have an empty open_key whether they
// have a key or not, so their queue is among these with any of them. It asks each
// queue there is, as KeySubscribers does.
func (d *mysql) keyedQueues(ctx context.Context, db dialect.Querier, b storage.Box, version string) ([]dialect.KeyedQueue, error) {
	var found []dialect.KeyedQueue
	at := dialect.KeyedQueue{Version: version}
	for len(found) < dialect.MaxScannedQueues {
		if b == storage.Inbox {
			next, err := d.nextQueue(ctx, db, &at)
			if err != nil || !next {
				return found, err
			}
		}
		where, args := d.inQueues(b, []dialect.KeyedQueue{at})
		some, err := dialect.ReadAll[int64](ctx, db, dialect.Query{Text: "SELECT 1 FROM " + d.table(b) + mysqlByKey + " WHERE " + where + " LIMIT 1", Args: args})
		if err != nil {
			return nil, err
		}
		if len(some) > 0 {
			found = append(found, at)
		}
		if b == storage.Outbox {
			break
		}
	}
	return found, nil
}

// nextQueue advances to the next queue that has any rows.
func (d *mysql) nextQueue(ctx context.Context, db dialect.Querier, at *dialect.KeyedQueue) (found bool, err error) {
	behind, args := rowAfter([]string{"group_name", "subscriber"}, byteArgs([]string{at.Group, at.Subscriber}))
	err = dialect.SQL("SELECT group_name, subscriber FROM "+d.Tables().Received+mysqlByKey+" WHERE version = ? AND "+behind+
		" ORDER BY group_name, subscriber LIMIT 1", append([]any{[]byte(at.Version)}, args...)...).
		Each(ctx, db, func(rows *sql.Rows) error {
			found = true
			return rows.Scan(&at.Group, &at.Subscriber)
		})
	return found, err
}

// inQueues returns the condition for unfinished keyed rows in the queues.
func (d *mysql) inQueues(b storage.Box, queues []dialect.KeyedQueue) (string, []any) {
	if len(queues) == 0 {
		return "version IN (NULL)", nil
	}
	var list []string
	var args []any
	for _, l := range queues {
		where, largs := d.keyQueue(b, l.Version, l.Group, l.Subscriber)
		list = append(list, "("+where+" AND open_key >= '')")
		args = append(args, largs...)
	}
	return "(" + strings.Join(list, " OR ") + ")", args
}

// WaitingKeys takes some statements for each queue, see heads. Of a queue of rows
// that match no subscription it is the first row.
func (d *mysql) WaitingKeys(ctx context.Context, db dialect.Querier, b storage.Box, version string, limit, keys int) ([]dialect.FirstRow, error) {
	queues, err := d.keyedQueues(ctx, db, b, version)
	if err != nil {
		return nil, err
	}
	var firsts []dialect.FirstRow
	for _, l := range queues {
		where, args := d.inQueues(b, []dialect.KeyedQueue{l})
		places := []int64(nil)
		unmatched := 0
		if b == storage.Inbox && l.Subscriber == "" {
			if places, err = dialect.ReadAll[int64](ctx, db, dialect.Query{Text: "SELECT seq FROM " + d.table(b) + mysqlByKey + " WHERE " + where +
				" ORDER BY open_key, seq LIMIT 1", Args: args}); err == nil {
				unmatched, err = d.countUnmatched(ctx, db, version, l.Group, limit)
			}
		} else {
			var heads []keyPosition
			heads, err = d.positionsAfter(ctx, db, b, version, storage.HeadQuery{Group: l.Group, Subscriber: l.Subscriber, Limit: keys})
			for _, h := range heads {
				places = append(places, h.seq)
			}
		}
		if err != nil {
			return nil, err
		}
		if len(places) == 0 {
			continue
		}
		found, err := dialect.Query{Text: "SELECT ?, ?, due_at - " + mysqlNow + ", " + mysqlNow + " - added_at, status, ?, 0, open_key, id, seq FROM " + d.table(b) + mysqlBySeq +
			" WHERE seq IN (" + dialect.Placeholders(len(places)) + ") AND expires_at IS NULL", Args: append([]any{[]byte(l.Group), []byte(l.Subscriber), unmatched}, dialect.Args(places)...)}.
			FirstRows(ctx, db)
		if err != nil {
			return nil, err
		}
		firsts = append(firsts, found...)
	}
	return firsts, nil
}

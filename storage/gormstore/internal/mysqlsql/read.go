package mysqlsql

import (
	"context"
	"database/sql"
	"fmt"
	"slices"
	"strings"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// columns lists what dialect.Reader reads.
func (d *mysql) columns(b storage.Box) string {
	const common = "seq, id, version, name, owner, headers, body, status, retries, takeovers, last_error, due_at, " +
		mysqlNow + " - added_at, expires_at IS NOT NULL, ordering_key"
	if b == storage.Inbox {
		return common + ", group_name, subscriber, message_id, IFNULL(due_at > added_at, 0)"
	}
	return common + ", '', '', '', 0"
}

// Every statement names its index. The optimizer would scan a small table, and then
// wait for unrelated row locks.
const (
	mysqlByID      = " FORCE INDEX (by_id)"
	mysqlByDue     = " FORCE INDEX (by_due)"
	mysqlByExpiry  = " FORCE INDEX (by_expiry)"
	mysqlByHeld    = " FORCE INDEX (by_held)"
	mysqlByKey     = " FORCE INDEX (by_key)"
	mysqlByMessage = " FORCE INDEX (by_message)"
	mysqlBySeq     = " FORCE INDEX (PRIMARY)"
)

// union joins selects, each of which has its own order and limit.
type union struct {
	parts []string
	args  []any
}

func (u *union) add(text string, args ...any) {
	u.parts = append(u.parts, text)
	u.args = append(u.args, args...)
}

func (u *union) text() string {
	if len(u.parts) == 1 {
		return u.parts[0]
	}
	return "(" + strings.Join(u.parts, ") UNION ALL (") + ")"
}

func (u *union) query() dialect.Query { return dialect.Query{Text: u.text(), Args: u.args} }

// Due combines the positions of all queues, applies the byte limit, and only then
// joins the rows. A UNION of BLOB columns creates a temporary table on disk, even if
// it is empty.
func (d *mysql) Due(b storage.Box, version string, owner int64, queues []storage.Lane, maxBytes int) dialect.Query {
	var u union
	for _, l := range queues {
		where, args := d.queue(b, version, owner, l.Group, l.Subscriber)
		u.add("SELECT 1 AS kind, 0 AS lane, NULL AS place, due_at AS due FROM "+d.table(b)+mysqlByDue+
			" WHERE "+where+" AND due_at > "+mysqlNow+" ORDER BY due_at LIMIT 1", args...)
	}
	for i, l := range queues {
		w := d.walk(fmt.Sprintf("0, %d, ", i), b, version, owner, l, 0)
		u.add(w.Text, w.Args...)
	}
	columns := "k.kind, IFNULL(r.seq, 0), IFNULL(r.id, ''), IFNULL(r.version, ''), IFNULL(r.name, ''), r.owner," +
		" IFNULL(r.headers, ''), IFNULL(r.body, ''), IFNULL(r.status, 0), IFNULL(r.retries, 0), IFNULL(r.takeovers, 0)," +
		" IFNULL(r.last_error, ''), IFNULL(r.due_at, 0), IF(k.kind = 1, k.due - " + mysqlNow + ", " + mysqlNow + " - r.added_at)," +
		" r.expires_at IS NOT NULL, r.ordering_key"
	if b == storage.Inbox {
		columns += ", IFNULL(r.group_name, ''), IFNULL(r.subscriber, ''), IFNULL(r.message_id, ''), IFNULL(r.due_at > r.added_at, 0)"
	} else {
		columns += ", '', '', '', 0"
	}
	places, within := u.text(), ""
	if maxBytes > 0 {
		places = "SELECT u.*, SUM(IFNULL(s.size, 0)) OVER (ORDER BY u.kind DESC, u.lane, u.due, u.place ROWS UNBOUNDED PRECEDING)" +
			" - IFNULL(s.size, 0) AS ahead FROM (" + places + ") AS u LEFT JOIN " + d.table(b) + " AS s ON s.seq = u.place"
		within = " WHERE k.ahead <= ?"
		u.args = append(u.args, maxBytes)
	}
	return dialect.Query{Text: "SELECT " + columns + " FROM (" + places + ") AS k LEFT JOIN " + d.table(b) + " AS r ON r.seq = k.place" +
		within + " ORDER BY k.kind DESC, k.lane, k.due, k.place", Args: u.args}
}

// queue is the condition for an owner's rows of a queue; owner 0 means unowned.
func (d *mysql) queue(b storage.Box, version string, owner int64, group, subscriber string) (string, []any) {
	if b == storage.Inbox {
		return "version = ? AND free_owner = ? AND group_name = ? AND subscriber = ?",
			[]any{[]byte(version), owner, []byte(group), []byte(subscriber)}
	}
	return "version = ? AND free_owner = ?", []any{[]byte(version), owner}
}

// walk selects the positions of an owner's due rows from the index alone. It resumes
// with two ranges, because a row comparison would not use the index.
func (d *mysql) walk(columns string, b storage.Box, version string, owner int64, l storage.Lane, stale int64) dialect.Query {
	where, args := d.queue(b, version, owner, l.Group, l.Subscriber)
	from := "seq AS place, due_at AS due FROM " + d.table(b) + mysqlByDue + " WHERE " + where + " AND due_at <= " + mysqlNow + " - ?"
	args = append(args, stale)
	if l.After == (storage.Position{}) {
		return dialect.Query{Text: "SELECT " + columns + from + " ORDER BY due_at, seq LIMIT ?", Args: append(args, l.Limit)}
	}
	at := l.After.DueAt.UnixMicro()
	var u union
	u.add("SELECT "+from+" AND due_at = ? AND seq > ? ORDER BY seq LIMIT ?", append(slices.Clone(args), at, l.After.Seq, l.Limit)...)
	u.add("SELECT "+from+" AND due_at > ? ORDER BY due_at, seq LIMIT ?", append(slices.Clone(args), at, l.Limit)...)
	return dialect.Query{Text: "SELECT " + columns + "place, due FROM (" + u.text() + ") AS w ORDER BY due, place LIMIT ?", Args: append(u.args, l.Limit)}
}

func (d *mysql) ByID(b storage.Box, ids []storage.ID, owner int64) dialect.Query {
	return dialect.Query{Text: "SELECT 0, " + d.columns(b) + " FROM " + d.table(b) + mysqlByID +
		" WHERE id IN (" + dialect.Placeholders(len(ids)) + ") AND owner = ? AND due_at IS NOT NULL", Args: append(dialect.IDArgs(ids), owner)}
}

// Unmatched: such a row has an empty open_key until it is terminal.
func (d *mysql) Unmatched(version, group string, after int64, limit int) dialect.Query {
	return dialect.SQL("SELECT 0, "+d.columns(storage.Inbox)+" FROM "+d.Tables().Received+mysqlByKey+
		" WHERE version = ? AND group_name = ? AND subscriber = '' AND open_key = ''"+
		" AND seq > ? ORDER BY seq LIMIT ?", []byte(version), []byte(group), after, limit)
}

// Subscribers takes a statement for each: MySQL cannot skip-scan in one.
func (d *mysql) Subscribers(ctx context.Context, db dialect.Querier, version, group string, owner int64) ([]string, error) {
	var found []string
	behind, last := "", []byte(nil)
	for {
		args := []any{[]byte(version), owner, []byte(group)}
		if last != nil {
			behind = " AND subscriber > ?"
			args = append(args, last)
		}
		next, err := dialect.ReadAll[[]byte](ctx, db, dialect.Query{Text: "SELECT subscriber FROM " + d.Tables().Received + mysqlByDue +
			" WHERE version = ? AND free_owner = ? AND group_name = ?" + behind + " ORDER BY subscriber LIMIT 1", Args: args})
		if err != nil || len(next) == 0 {
			return found, err
		}
		last = next[0]
		found = append(found, string(last))
	}
}

// FindOrphans searches the gaps between live owner IDs, with one statement for each
// owner it finds. It then checks those owners, and unowned rows, for due work.
func (d *mysql) FindOrphans(
	ctx context.Context, db dialect.Querier, b storage.Box, version string, q storage.Query, found func(queue int, owner int64),
) error {
	live, err := dialect.ReadAll[int64](ctx, db, d.OtherOwners(b, version, 0))
	if err != nil {
		return err
	}
	owners, err := d.ownersBetween(ctx, db, b, version, live)
	if err != nil {
		return err
	}
	var pairs []dialect.QueueOwner
	for _, owner := range append(owners, 0) {
		for i := range q.Lanes {
			pairs = append(pairs, dialect.QueueOwner{Lane: i, Owner: owner})
		}
	}
	return dialect.Batches(pairs, dialect.MaxQueues, func(part []dialect.QueueOwner) error {
		var u union
		for _, p := range part {
			where, args := d.queue(b, version, p.Owner, q.Lanes[p.Lane].Group, q.Lanes[p.Lane].Subscriber)
			switch {
			case dialect.EverySubscriber(b, q):
				where = "version = ? AND free_owner = ? AND group_name = ?"
				args = args[:3]
			default:
				where += " AND due_at <= " + mysqlNow + " - ?"
				args = append(args, dialect.StaleMicros(q))
			}
			u.add("SELECT ?, ? FROM "+d.table(b)+mysqlByDue+" WHERE "+where+" LIMIT 1",
				append([]any{p.Lane, p.Owner}, args...)...)
		}
		return u.query().QueueOwners(ctx, db, found)
	})
}

// numbers is a range of owners, without its ends; to 0 has no end.
type numbers struct{ from, to int64 }

// between are the ranges that sorted numbers leave.
func between(sorted []int64) []numbers {
	gaps := []numbers{{}}
	for _, n := range sorted {
		gaps[len(gaps)-1].to = n
		gaps = append(gaps, numbers{from: n})
	}
	return gaps
}

func (n numbers) condition() (string, []any) {
	if n.to > 0 {
		return "free_owner > ? AND free_owner < ?", []any{n.from, n.to}
	}
	return "free_owner > ?", []any{n.from}
}

// ownersBetween finds the owners of due rows that are none of the given.
func (d *mysql) ownersBetween(ctx context.Context, db dialect.Querier, b storage.Box, version string, given []int64) ([]int64, error) {
	slices.Sort(given)
	gaps := between(given)
	var owners []int64
	for len(gaps) > 0 {
		var next []numbers
		err := dialect.Batches(gaps, dialect.MaxQueues, func(part []numbers) error {
			var u union
			for i, g := range part {
				where, args := g.condition()
				u.add("SELECT ?, free_owner FROM "+d.table(b)+mysqlByDue+" WHERE version = ? AND "+where+
					" ORDER BY free_owner LIMIT 1", append([]any{i, []byte(version)}, args...)...)
			}
			return u.query().Each(ctx, db, func(rows *sql.Rows) error {
				var i int
				var owner int64
				err := rows.Scan(&i, &owner)
				owners = append(owners, owner)
				next = append(next, numbers{from: owner, to: part[i].to})
				return err
			})
		})
		if err != nil {
			return nil, err
		}
		gaps = next
	}
	return owners, nil
}

func (d *mysql) Candidates(b storage.Box, version string, q storage.Query, ps []dialect.QueueOwner) dialect.Query {
	var u union
	for _, p := range ps {
		l := q.Lanes[p.Lane]
		if b == storage.Inbox {
			l.Subscriber = p.Subscriber
		}
		w := d.walk(fmt.Sprintf("%d AS lane, ", p.Lane), b, version, p.Owner, l, dialect.StaleMicros(q))
		u.add(w.Text, w.Args...)
	}
	return dialect.Query{Text: "SELECT k.lane, r.seq, COALESCE(r.owner, 0), k.due, r.size FROM (" + u.text() + ") AS k STRAIGHT_JOIN " +
		d.table(b) + " AS r ON r.seq = k.place", Args: u.args}
}

func (d *mysql) CandidatesByID(b storage.Box, version string, ids []storage.ID) dialect.Query {
	return dialect.Query{
		Text: "SELECT 0, r.seq, COALESCE(r.owner, 0), r.due_at, r.size FROM " + d.table(b) + " AS r" + mysqlByID +
			" LEFT JOIN " + d.Tables().Instances + " AS i ON i.number = r.owner AND i.ended_at IS NULL" +
			" WHERE r.id IN (" + dialect.Placeholders(len(ids)) + ") AND r.version = ? AND r.due_at IS NOT NULL AND i.number IS NULL",
		Args: append(dialect.IDArgs(ids), []byte(version)),
	}
}

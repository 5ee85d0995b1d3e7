package sqlqueue

import (
	"cmp"
	"context"
	"database/sql"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	wmsql "github.com/ThreeDotsLabs/watermill-sql/v3/pkg/sql"

	"github.com/capbus/gocap/internal/sqltx/database/mysqltx"
)

// candidate is a delivery that a poll may take.
type candidate struct{ seq, size, receiver int64 }

// begin locks and claims free deliveries. Only a live receiver may claim, and in an
// ordered group only the oldest. Live receivers are read again after locking, because a
// new one may have claimed some of the rows meanwhile.
func (m *mysql) begin(ctx context.Context, tx *sql.Tx, l *poller) error {
	l.taking = nil
	g := l.r.group
	live, err := m.live(ctx, tx, g.id)
	if err != nil || !slices.Contains(live, l.r.id) || g.ordered && slices.Min(live) != l.r.id {
		return err
	}
	found, err := m.free(ctx, tx, l, live)
	if err != nil {
		return err
	}
	if slices.ContainsFunc(found, func(c candidate) bool { return c.receiver != 0 }) {
		if live, err = m.live(ctx, tx, g.id); err != nil {
			return err
		}
	}
	bytes := int64(0)
	for _, c := range found {
		if slices.Contains(live, c.receiver) {
			continue
		}
		if bytes >= m.pollBytes.Load() {
			break
		}
		bytes += c.size
		l.taking = append(l.taking, c.seq)
	}
	if len(l.taking) == 0 {
		return nil
	}
	_, err = mysqltx.Exec(ctx, tx, "UPDATE "+m.tables.deliveries+byPrimary+" SET receiver = "+strconv.FormatInt(l.r.id, 10)+
		m.keys(g.id, l.taking))
	return err
}

// live are the receivers of a group, as long as it is there.
func (m *mysql) live(ctx context.Context, tx *sql.Tx, group int64) ([]int64, error) {
	rows, err := tx.QueryContext(ctx, "SELECT r.id FROM "+m.tables.receivers+" r JOIN "+m.tables.groups+" g ON g.id = r.group_id"+
		" WHERE r.group_id = "+strconv.FormatInt(group, 10)+" AND r.lives_until > "+mysqlNow+" LIMIT 1000000")
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	var live []int64
	for rows.Next() {
		var id int64
		if err := rows.Scan(&id); err != nil {
			return nil, err
		}
		live = append(live, id)
	}
	return live, rows.Err()
}

// free locks unclaimed deliveries in order, skipping locked rows. An ordered group must
// not skip any, so it finds committed rows without locks and then waits for them.
func (m *mysql) free(ctx context.Context, tx *sql.Tx, l *poller, live []int64) ([]candidate, error) {
	text := "SELECT seq, size, receiver FROM " + m.tables.deliveries + byPrimary
	free := fmt.Sprintf(" WHERE group_id = %d AND seq > %d AND due_at <= %s AND receiver NOT IN (%s)", l.r.group.id, l.from, mysqlNow, list(live))
	first := " ORDER BY group_id, seq LIMIT " + strconv.Itoa(l.limit)
	if !l.r.group.ordered {
		// A locking read would skip the first rows of a send that commits meanwhile, and take its last ones.
		// So it ends at the last row that was committed before it.
		last, err := candidates(ctx, tx, fmt.Sprintf("%s WHERE group_id = %d AND seq > %d ORDER BY group_id DESC, seq DESC LIMIT 1", text, l.r.group.id, l.from))
		if err != nil || len(last) == 0 {
			return nil, err
		}
		return candidates(ctx, tx, fmt.Sprintf("%s%s AND seq <= %d%s FOR UPDATE SKIP LOCKED", text, free, last[0].seq, first))
	}
	found, err := candidates(ctx, tx, text+free+first)
	if err != nil || len(found) == 0 {
		return nil, err
	}
	seqs := make([]int64, len(found))
	for i, c := range found {
		seqs[i] = c.seq
	}
	return candidates(ctx, tx, text+m.keys(l.r.group.id, seqs)+" AND due_at <= "+mysqlNow+
		" ORDER BY group_id, seq LIMIT "+strconv.Itoa(len(seqs))+" FOR UPDATE")
}

func candidates(ctx context.Context, tx *sql.Tx, query string) ([]candidate, error) {
	rows, err := tx.QueryContext(ctx, query)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	var found []candidate
	for rows.Next() {
		var c candidate
		if err := rows.Scan(&c.seq, &c.size, &c.receiver); err != nil {
			return nil, err
		}
		found = append(found, c)
	}
	return found, rows.Err()
}

// keys is the condition that names some deliveries of a group.
func (*mysql) keys(group int64, seqs []int64) string {
	return " WHERE group_id = " + strconv.FormatInt(group, 10) + " AND seq IN (" + list(seqs) + ")"
}

// deleteByPrimary begins a DELETE. One from a single table takes no hint, and of
// others an alias would be looked for in the user's database, which may be another.
func deleteByPrimary(table string) string {
	return "DELETE " + table + " FROM " + table + byPrimary
}

// query returns exactly one row for each claimed delivery, even if its message has been
// deleted, so that a missing row proves that the result was truncated.
func (m *mysql) query(l *poller) wmsql.Query {
	if len(l.taking) == 0 {
		return wmsql.Query{Query: "SELECT 1 LIMIT 0"}
	}
	return wmsql.Query{Query: "SELECT seq, topic, message_id, headers, `body`, `groups` FROM " + m.tables.deliveries + byPrimary +
		" LEFT JOIN " + m.tables.messages + byPrimary + " USING (seq)" + m.keys(l.r.group.id, l.taking) + " LIMIT " + strconv.Itoa(len(l.taking))}
}

// scan: an empty text is NULL in a session with EMPTY_STRING_IS_NULL.
func (*mysql) scan(row wmsql.Scanner, d *delivery, headers *[]byte) error {
	var topic, id sql.NullString
	var groups []byte
	err := row.Scan(&d.seq, &topic, &id, headers, &d.msg.Body, &groups)
	d.msg.Topic = topic.String
	d.msg.ID = id.String
	d.groups = unpackGroups(groups)
	return err
}

// ack deletes deliveries together with messages that were for this group alone.
// Two groups that ack the same message at once do not see what the other does: so
// whether it is still needed is asked after the commit. Whoever commits last finds
// no delivery; none is ever added to a message.
func (m *mysql) ack(ctx context.Context, r *receiver, acks []ack) error {
	slices.SortFunc(acks, func(a, b ack) int { return cmp.Compare(a.seq, b.seq) })
	var alone, shared, others []int64
	for _, a := range acks {
		if len(a.groups) == 1 && a.groups[0] == r.group.id {
			alone = append(alone, a.seq)
			continue
		}
		shared = append(shared, a.seq)
		for _, g := range a.groups {
			if !slices.Contains(others, g) {
				others = append(others, g)
			}
		}
	}
	own := " AND receiver = " + strconv.FormatInt(r.id, 10)
	d, msg := m.tables.deliveries, m.tables.messages
	err := m.inTx(ctx, func(ctx context.Context, tx *sql.Tx) error {
		if len(alone) > 0 {
			_, err := mysqltx.Exec(ctx, tx, "DELETE "+d+", "+msg+" FROM "+d+byPrimary+" STRAIGHT_JOIN "+msg+byPrimary+
				" ON "+msg+".seq = "+d+".seq WHERE group_id = "+strconv.FormatInt(r.group.id, 10)+" AND "+d+".seq IN ("+list(alone)+")"+own)
			if err != nil {
				return err
			}
		}
		if len(shared) > 0 {
			_, err := mysqltx.Exec(ctx, tx, deleteByPrimary(d)+m.keys(r.group.id, shared)+own)
			return err
		}
		return nil
	})
	if err != nil || len(shared) == 0 {
		return err
	}
	needed, err := m.needed(ctx, others, shared)
	if err != nil {
		return err
	}
	shared = slices.DeleteFunc(shared, func(seq int64) bool { return needed[seq] })
	return m.deleteMessages(ctx, shared)
}

// needed are those of some messages that one of the groups has not acked.
func (m *mysql) needed(ctx context.Context, groups, seqs []int64) (map[int64]bool, error) {
	needed := map[int64]bool{}
	err := m.each(ctx, func(scan func(...any) error) error {
		var seq int64
		err := scan(&seq)
		needed[seq] = true
		return err
	}, "SELECT seq FROM "+m.tables.deliveries+byPrimary+" WHERE group_id IN ("+list(groups)+") AND seq IN ("+list(seqs)+")"+
		" LIMIT "+strconv.Itoa(len(groups)*len(seqs)))
	return needed, err
}

func (m *mysql) deleteMessages(ctx context.Context, seqs []int64) error {
	if len(seqs) == 0 {
		return nil
	}
	return m.inTx(ctx, func(ctx context.Context, tx *sql.Tx) error {
		_, err := mysqltx.Exec(ctx, tx, deleteByPrimary(m.tables.messages)+" WHERE seq IN ("+list(seqs)+")")
		return err
	})
}

func (m *mysql) nack(ctx context.Context, r *receiver, nacks []nack) error {
	slices.SortFunc(nacks, func(a, b nack) int { return cmp.Compare(a.seq, b.seq) })
	seqs := make([]int64, len(nacks))
	var waits strings.Builder
	for i, n := range nacks {
		seqs[i] = n.seq
		fmt.Fprintf(&waits, " WHEN %d THEN %d", n.seq, n.after.Microseconds())
	}
	return m.inTx(ctx, func(ctx context.Context, tx *sql.Tx) error {
		_, err := mysqltx.Exec(ctx, tx, "UPDATE "+m.tables.deliveries+" AS d"+byPrimary+" SET d.receiver = 0, d.due_at = "+mysqlNow+
			" + CASE d.seq"+waits.String()+" END"+m.keys(r.group.id, seqs)+" AND d.receiver = "+strconv.FormatInt(r.id, 10))
		return err
	})
}

// swept is a message that a sweep examines.
type swept struct {
	seq    int64
	groups []int64
	old    bool
}

// sweepPage reads messages, then their deliveries, and then the groups: a group
// that a message is for was there before the message, so if it is not seen now, it
// was dropped.
func (m *mysql) sweepPage(ctx context.Context, from int64, maxAge time.Duration) (page, error) {
	var all []swept
	var groups []int64
	err := m.each(ctx, func(scan func(...any) error) error {
		var s swept
		var packed []byte
		err := scan(&s.seq, &packed, &s.old)
		s.groups = unpackGroups(packed)
		for _, g := range s.groups {
			if !slices.Contains(groups, g) {
				groups = append(groups, g)
			}
		}
		all = append(all, s)
		return err
	}, fmt.Sprintf("SELECT seq, `groups`, %[1]d > 0 AND added_at < %[2]s - %[1]d FROM %[3]s WHERE seq > %[4]d ORDER BY seq LIMIT %[5]d",
		maxAge.Microseconds(), mysqlNow, m.tables.messages, from, sweepRows))
	if err != nil || len(all) == 0 {
		return page{}, err
	}
	p := page{last: all[len(all)-1].seq, rows: int64(len(all))}
	needed, err := m.neededOf(ctx, groups, all[0].seq, p.last)
	if err != nil {
		return page{}, err
	}
	all = slices.DeleteFunc(all, func(s swept) bool { return needed[s.seq] && !s.old })
	if len(all) == 0 {
		return p, nil
	}
	err = m.again(func() error { return m.sweepRows(ctx, all, &p.old) })
	return p, err
}

// neededOf are the messages between two of them that a group which is there has not
// acked.
func (m *mysql) neededOf(ctx context.Context, groups []int64, first, last int64) (map[int64]bool, error) {
	type key struct{ group, seq int64 }
	var open []key
	if len(groups) == 0 {
		return nil, nil
	}
	err := m.each(ctx, func(scan func(...any) error) error {
		var k key
		err := scan(&k.group, &k.seq)
		open = append(open, k)
		return err
	}, fmt.Sprintf("SELECT group_id, seq FROM %s%s WHERE group_id IN (%s) AND seq BETWEEN %d AND %d LIMIT %d",
		m.tables.deliveries, byPrimary, list(groups), first, last, len(groups)*sweepRows))
	if err != nil {
		return nil, err
	}
	there, err := m.column(ctx, "SELECT id FROM "+m.tables.groups+" WHERE id IN ("+list(groups)+") LIMIT "+strconv.Itoa(len(groups)))
	needed := map[int64]bool{}
	for _, k := range open {
		if slices.Contains(there, k.group) {
			needed[k.seq] = true
		}
	}
	return needed, err
}

func (m *mysql) sweepRows(ctx context.Context, all []swept, old *int64) error {
	*old = 0
	byGroup := map[int64][]int64{}
	seqs, aged := make([]int64, len(all)), map[bool][]int64{}
	for i, s := range all {
		seqs[i] = s.seq
		aged[s.old] = append(aged[s.old], s.seq)
		for _, g := range s.groups {
			byGroup[g] = append(byGroup[g], s.seq)
		}
	}
	return m.inTx(ctx, func(ctx context.Context, tx *sql.Tx) error {
		for g, seqs := range byGroup {
			if _, err := mysqltx.Exec(ctx, tx, deleteByPrimary(m.tables.deliveries)+m.keys(g, seqs)); err != nil {
				return err
			}
		}
		for isOld, seqs := range aged {
			res, err := mysqltx.Exec(ctx, tx, deleteByPrimary(m.tables.messages)+" WHERE seq IN ("+list(seqs)+")")
			if err != nil {
				return err
			}
			if n, err := res.RowsAffected(); isOld && err == nil {
				*old += n
			}
		}
		return nil
	})
}

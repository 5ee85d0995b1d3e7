package engine

import (
	"container/list"
	"slices"
	"time"

	"github.com/capbus/gocap/storage"
)

// line holds the rows of one key of a Queue, whose mutex guards it.
type line[K comparable] struct {
	key      K
	batching Batching
	rows     int    // that wait, including those behind others
	bytes    int64  // of those
	suspects []*Row // recovered from a crash
	tenants  map[string]*tenantLine
	turns    list.List // the tenants that have rows other than suspects
	running  int
	booked   int           // those of running that have yet to call Take
	moved    time.Time     // when it was made, or a run last ended, or began with no other running
	slot     *list.Element // in the ring; nil: no rows wait
}

// tenantLine is one tenant's part of a line. It exists while the tenant has rows or runs.
type tenantLine struct {
	name         string
	fresh, again []*Row
	retryNext    bool
	rows         int           // that wait, including suspects and those behind others
	running      int           // runs that Take has begun
	slot         *list.Element // in line.turns
}

func (l *line[K]) add(r *Row) {
	t := l.tenants[r.Tenant]
	if t == nil {
		t = &tenantLine{name: r.Tenant}
		l.tenants[r.Tenant] = t
	}
	l.count(t, r, 1)
	if l.batching.Wait > 0 {
		r.arrived = time.Now().Add(-r.Age)
	}
	switch {
	case r.claim >= suspect:
		l.suspects = append(l.suspects, r)
		return
	case r.requeued:
		t.fresh = slices.Insert(t.fresh, 0, r)
	case r.Retries > 0 || r.Rescheduled:
		t.again = append(t.again, r)
	default:
		t.fresh = append(t.fresh, r)
	}
	if t.slot == nil {
		t.slot = l.turns.PushBack(t)
	}
}

func (l *line[K]) count(t *tenantLine, r *Row, sign int) {
	rows, bytes := r.weight()
	l.rows += sign * rows
	t.rows += sign * rows
	l.bytes += int64(sign) * bytes
}

// tidy is called after rows or runs of a tenant have left.
func (l *line[K]) tidy(t *tenantLine) {
	if t.slot != nil && len(t.fresh)+len(t.again) == 0 {
		l.turns.Remove(t.slot)
		t.slot = nil
	}
	if t.rows+t.running == 0 {
		delete(l.tenants, t.name)
	}
}

// next returns the tenant whose turn it is, and the list that starts with its row, or nil. A recovered
// row goes first, and otherwise the tenant with the fewest runs.
func (l *line[K]) next(rules Rules[K]) (next *tenantLine, from *[]*Row) {
	for i, r := range l.suspects {
		if t := l.tenants[r.Tenant]; l.mayStart(rules, t) {
			l.suspects[0], l.suspects[i] = r, l.suspects[0]
			return t, &l.suspects
		}
	}
	for e := l.turns.Front(); e != nil && (next == nil || next.running > 0); e = e.Next() {
		if t := e.Value.(*tenantLine); (next == nil || t.running < next.running) && l.mayStart(rules, t) {
			next = t
		}
	}
	switch {
	case next == nil:
		return nil, nil
	case len(next.fresh) == 0 || next.retryNext && len(next.again) > 0:
		return next, &next.again
	}
	return next, &next.fresh
}

func (l *line[K]) mayStart(rules Rules[K], t *tenantLine) bool {
	return rules.MayStart == nil || rules.MayStart(l.key, t.name, t.running)
}

// take ends a tenant's turn, and appends to rs the first row of a list and those that fit beside it.
func (l *line[K]) take(rs []*Row, t *tenantLine, from *[]*Row, size int, maxBytes int64) []*Row {
	rows, n := *from, 0
	for ; n < len(rows) && size > 0; n++ {
		count, bytes := rows[n].weight()
		size -= count
		maxBytes -= bytes
		if n > 0 && (size < 0 || maxBytes < 0 || rows[n].Lease != rows[0].Lease) {
			break
		}
		l.count(t, rows[n], -1)
	}
	rs = append(rs, rows[:n]...)
	clear(rows[:n])
	*from = rows[n:]
	if n == len(rows) {
		*from = nil
	}
	t.retryNext = !t.retryNext
	if t.slot != nil {
		l.turns.MoveToBack(t.slot)
	}
	l.tidy(t)
	return rs
}

// trim removes the last row of a lease that is not in keep from the tenant with the most rows, or returns nil.
func (l *line[K]) trim(lease *Lease, keep map[storage.ID]bool) *Row {
	var longest *tenantLine
	var from *[]*Row
	var at int
	for e := l.turns.Back(); e != nil; e = e.Prev() {
		if t := e.Value.(*tenantLine); longest == nil || t.rows > longest.rows {
			if rows, i := t.last(lease, keep); rows != nil {
				longest = t
				from = rows
				at = i
			}
		}
	}
	if longest == nil {
		return nil
	}
	return l.remove(longest, from, at)
}

func (l *line[K]) remove(t *tenantLine, from *[]*Row, at int) *Row {
	r := (*from)[at]
	*from = slices.Delete(*from, at, at+1)
	l.count(t, r, -1)
	l.tidy(t)
	return r
}

// last finds the row of a lease that would wait longest, ignoring those in keep.
func (t *tenantLine) last(lease *Lease, keep map[storage.ID]bool) (from *[]*Row, at int) {
	lists := [2]*[]*Row{&t.fresh, &t.again}
	if len(t.again) > len(t.fresh) {
		lists[0], lists[1] = lists[1], lists[0]
	}
	for _, rows := range lists {
		for i, r := range slices.Backward(*rows) {
			if r.Lease == lease && !keep[r.ID] {
				return rows, i
			}
		}
	}
	return nil, 0
}

// empty removes and returns all rows.
func (l *line[K]) empty() []*Row {
	rs := l.suspects
	l.suspects = nil
	l.rows = 0
	l.bytes = 0
	for _, t := range l.tenants {
		rs = append(append(rs, t.fresh...), t.again...)
		t.fresh = nil
		t.again = nil
		t.rows = 0
		l.tidy(t)
	}
	return rs
}

package memstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/capbus/gocap/storage"
)

var errLimit = errors.New("limit is below 1")

// scan collects what a query reads.
type scan struct {
	q     storage.Query
	now   time.Duration
	rows  []*row
	bytes int
}

// full reports whether the query must read no more rows.
func (l *scan) full() bool { return l.q.MaxBytes > 0 && l.bytes > l.q.MaxBytes }

func (l *scan) add(r *row) {
	l.rows = append(l.rows, r)
	l.bytes += r.size()
}

// queue reads due rows from several orders at once, in order of due time. The
// rows that are read may leave their order meanwhile.
func (l *scan) queue(orders []*order, from pos, limit int, add func(*row)) {
	upTo := endOf(l.now - max(l.q.Stale, 0))
	heads := make([]*node, 0, len(orders))
	for _, o := range orders {
		if n := o.behind(from); n != nil {
			heads = append(heads, n)
		}
	}
	for ; limit > 0 && !l.full() && len(heads) > 0; limit-- {
		i := 0
		for j := range heads {
			if heads[j].before(heads[i].pos) {
				i = j
			}
		}
		n := heads[i]
		if !n.before(upTo) {
			return
		}
		if heads[i] = n.next[0]; heads[i] == nil {
			heads = slices.Delete(heads, i, i+1)
		}
		add(n.row)
	}
}

// from turns the cursor of a queue into a place.
func (s *Store) from(p storage.Position) pos {
	if p == (storage.Position{}) {
		return start
	}
	return pos{at: s.moment(p.DueAt), seq: p.Seq}
}

// records makes records of rows, in order of due time over all queues.
func (l *scan) records(s *Store) []*storage.Record {
	slices.SortStableFunc(l.rows, func(a, b *row) int {
		return cmp.Or(cmp.Compare(a.due, b.due), cmp.Compare(a.seq, b.seq))
	})
	recs := make([]*storage.Record, len(l.rows))
	for i, r := range l.rows {
		recs[i] = s.read(r, l.now)
	}
	return recs
}

func checkQueues(q storage.Query) error {
	for _, queue := range q.Lanes {
		if queue.Limit < 1 {
			return fmt.Errorf("memstore: queue of group %q: %w", queue.Group, errLimit)
		}
	}
	return nil
}

// Due implements storage.Member. The row that makes the sum exceed MaxBytes is
// the last one read.
func (m *member) Due(ctx context.Context, q storage.Query) ([]*storage.Record, time.Duration, error) {
	if err := ctx.Err(); err != nil {
		return nil, 0, err
	}
	if err := checkQueues(q); err != nil {
		return nil, 0, err
	}
	s := m.s
	s.mu.Lock()
	defer s.mu.Unlock()
	l := &scan{q: q, now: s.now()}
	l.q.Stale = 0
	if len(q.IDs) > 0 {
		for _, id := range unique(q.IDs) {
			if r := m.t.rows[id]; r != nil && r.open && r.Owner == m.number {
				l.rows = append(l.rows, r)
			}
		}
		return l.records(s), -1, nil
	}
	next := time.Duration(-1)
	for _, queue := range q.Lanes {
		o := m.t.queues[queueKey{m.in.Version, queue.Group, queue.Subscriber}][m.number]
		l.queue([]*order{o}, s.from(queue.After), queue.Limit, l.add)
		if n := o.behind(endOf(l.now)); n != nil && (next < 0 || n.at-l.now < next) {
			next = n.at - l.now
		}
	}
	return l.records(s), next, nil
}

// TakeOver implements storage.Member.
func (m *member) TakeOver(ctx context.Context, q storage.Query) ([]*storage.Record, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	if err := checkQueues(q); err != nil {
		return nil, err
	}
	s := m.s
	s.mu.Lock()
	defer s.mu.Unlock()
	l := &scan{q: q, now: s.now()}
	s.bury(l.now)
	if m.ended {
		return nil, fmt.Errorf("memstore: take over: member %d: %w", m.number, storage.ErrLost)
	}
	take := func(r *row) {
		m.take(r)
		l.add(r)
	}
	if len(q.IDs) > 0 {
		for _, id := range unique(q.IDs) {
			if r := m.t.rows[id]; r != nil && r.open && r.Version == m.in.Version && !s.lives(r.Owner) {
				take(r)
			}
		}
		return l.records(s), nil
	}
	for _, queue := range q.Lanes {
		if q.Unowned || q.Locked && !m.lock(queue, l.now) {
			unowned := m.t.queues[queueKey{m.in.Version, queue.Group, queue.Subscriber}][0]
			if unowned != nil && q.Stale == 0 {
				l.queue([]*order{unowned}, s.from(queue.After), queue.Limit, take)
			}
			continue
		}
		before := len(l.rows)
		l.queue(m.orphans(queue, q), s.from(queue.After), queue.Limit, take)
		if q.Stale > 0 {
			m.staleHeads(l, queue, queue.Limit-(len(l.rows)-before), take)
		}
	}
	return l.records(s), nil
}

// take makes a row this member's.
func (m *member) take(r *row) {
	m.t.change(r, func() {
		if from := m.s.members[r.Owner]; from != nil && from.died && r.Takeovers == 0 {
			r.Takeovers = 1
		}
		r.Owner = m.number
	})
}

// orphans returns the rows of a queue that have no live owner, an order each
// owner. With q.Stale, of every subscriber of its group.
func (m *member) orphans(queue storage.Lane, q storage.Query) []*order {
	want := queueKey{m.in.Version, queue.Group, queue.Subscriber}
	var orders []*order
	add := func(owners map[int64]*order) {
		for owner, o := range owners {
			if !m.s.lives(owner) {
				orders = append(orders, o)
			}
		}
	}
	if q.Stale == 0 {
		add(m.t.queues[want])
		return orders
	}
	for key, owners := range m.t.queues {
		if key.version == want.version && key.group == want.group && !m.served(key, owners) && !spares(q, key) {
			add(owners)
		}
	}
	return orders
}

func spares(q storage.Query, key queueKey) bool {
	return slices.Contains(q.Spared, storage.SubscriptionName{Group: key.group, Subscriber: key.subscriber})
}

// served reports whether another live member works on a subscription.
func (m *member) served(key queueKey, owners map[int64]*order) bool {
	if key.subscriber == "" {
		return false
	}
	for owner, o := range owners {
		if owner != m.number && o.count > 0 && m.s.lives(owner) {
			return true
		}
	}
	return m.ordered(key)
}

// Unmatched implements storage.Member.
func (m *member) Unmatched(ctx context.Context, groups []string, after int64, limit int) ([]*storage.Record, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	if limit < 1 {
		return nil, fmt.Errorf("memstore: unmatched: %w", errLimit)
	}
	s := m.s
	s.mu.Lock()
	defer s.mu.Unlock()
	var rows []*row
	for _, group := range unique(groups) {
		n := m.t.waiting[groupKey{m.in.Version, group}].behind(pos{seq: after})
		for i := 0; n != nil && i < limit; i++ {
			rows = append(rows, n.row)
			n = n.next[0]
		}
	}
	slices.SortFunc(rows, func(a, b *row) int { return cmp.Compare(a.seq, b.seq) })
	rows = rows[:min(limit, len(rows))]
	now := s.now()
	recs := make([]*storage.Record, len(rows))
	for i, r := range rows {
		recs[i] = s.read(r, now)
	}
	return recs, nil
}

// unique returns the values without repetitions.
func unique[T comparable](in []T) []T {
	seen := make(map[T]struct{}, len(in))
	out := make([]T, 0, len(in))
	for _, v := range in {
		if _, twice := seen[v]; !twice {
			seen[v] = struct{}{}
			out = append(out, v)
		}
	}
	return out
}

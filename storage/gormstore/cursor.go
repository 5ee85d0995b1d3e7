package gormstore

import (
	"context"
	"sync"
	"time"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// cursorLife limits the use of a cursor. A scan from the start then finds late commits
// and the rows of other owners.
const cursorLife = time.Second

// cursors track the takeover of a large backlog in each queue. Taken rows stay in the
// index until a VACUUM, so scans from the start would keep getting slower.
type cursors struct {
	mu sync.Mutex
	of map[subscription]cursor
}

// cursor marks the position after which an owner has more due rows.
type cursor struct {
	owner int64
	mark  storage.Position
	ends  time.Time
}

// follow applies the cursors to lanes. It also returns their owners, and the indexes
// of the queues without a cursor.
func (t *cursors) follow(lanes []storage.Lane) (marked []storage.Lane, on []dialect.LaneOwner, rest []int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	marked = make([]storage.Lane, len(lanes))
	now := time.Now()
	for i, l := range lanes {
		marked[i] = l
		at, ok := t.of[subscription{l.Group, l.Subscriber}]
		if !ok || l.After != (storage.Position{}) || !now.Before(at.ends) {
			rest = append(rest, i)
			continue
		}
		marked[i].After = at.mark
		on = append(on, dialect.LaneOwner{Lane: i, Owner: at.owner, Subscriber: l.Subscriber})
	}
	return marked, on, rest
}

// note sets a cursor for each queue that reached its limit, and clears the others.
// marked comes from follow; kept holds the taken rows in order.
func (t *cursors) note(given, marked []storage.Lane, seen []int, kept []candidate) {
	t.mu.Lock()
	defer t.mu.Unlock()
	last := make(map[int]candidate, len(given))
	for _, c := range kept {
		last[c.Lane] = c
	}
	for i, l := range given {
		key := subscription{l.Group, l.Subscriber}
		c, ok := last[i]
		if !ok || seen[i] < l.Limit || l.After != (storage.Position{}) {
			delete(t.of, key)
			continue
		}
		at := cursor{owner: c.Owner, mark: storage.Position{DueAt: time.UnixMicro(c.due), Seq: c.seq}, ends: time.Now().Add(cursorLife)}
		if marked[i].After != (storage.Position{}) {
			at.ends = t.of[key].ends
		}
		if t.of == nil {
			t.of = map[subscription]cursor{}
		}
		t.of[key] = at
	}
}

// fromCursors finds candidates after each queue's cursor, and from the start if it has
// none or is exhausted.
func (m *member) fromCursors(ctx context.Context, db dialect.Querier, q storage.Query, some bool) ([]candidate, error) {
	given := q.Lanes
	marked, on, rest := m.cursors.follow(given)
	var found []candidate
	if some && len(on) > 0 {
		return append(found, candidate{LaneOwner: on[0]}), nil
	}
	seen := make([]int, len(given))
	q.Lanes = marked
	if err := m.walk(ctx, db, &found, q, on); err != nil {
		return nil, err
	}
	for _, c := range found {
		seen[c.Lane]++
	}
	for _, p := range on {
		if seen[p.Lane] < given[p.Lane].Limit {
			marked[p.Lane], seen[p.Lane] = given[p.Lane], 0
			rest = append(rest, p.Lane)
		}
	}
	pairs, err := m.orphans(ctx, db, given, rest)
	if err != nil {
		return nil, err
	}
	if some {
		for _, p := range pairs {
			found = append(found, candidate{LaneOwner: p})
		}
		return found, nil
	}
	along := len(found)
	if err := m.walk(ctx, db, &found, q, pairs); err != nil {
		return nil, err
	}
	for _, c := range found[along:] {
		seen[c.Lane]++
	}
	kept := withinLimits(found, q)
	m.cursors.note(given, marked, seen, kept)
	return kept, nil
}

// orphans runs findOrphans on a subset of the queues.
func (m *member) orphans(ctx context.Context, db dialect.Querier, lanes []storage.Lane, which []int) ([]dialect.LaneOwner, error) {
	part := make([]storage.Lane, len(which))
	for i, lane := range which {
		part[i] = lanes[lane]
	}
	pairs, err := m.findOrphans(ctx, db, storage.Query{Lanes: part})
	for i := range pairs {
		pairs[i].Lane = which[pairs[i].Lane]
	}
	return pairs, err
}

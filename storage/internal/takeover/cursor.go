package takeover

import (
	"sync"
	"time"

	"github.com/capbus/gocap/storage"
)

// cursorLife limits the use of a cursor. A scan from the start then finds late commits
// and the rows of other owners.
const cursorLife = time.Second

// Cursors track the takeover of a large backlog in each queue. Taken rows can stay in
// an index, on PostgreSQL until a VACUUM, so scans from the start would keep getting
// slower. The zero value is ready for use.
type Cursors struct {
	mu sync.Mutex
	of map[queue]cursor
}

type queue struct{ group, subscriber string }

// cursor marks the position after which an owner has more due rows.
type cursor struct {
	owner int64
	mark  storage.Position
	ends  time.Time
}

// Follow applies the cursors to queues. It also returns their owners, and the indexes
// of the queues without a cursor.
func (cs *Cursors) Follow(queues []storage.Lane) (marked []storage.Lane, on []QueueOwner, rest []int) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	marked = make([]storage.Lane, len(queues))
	now := time.Now()
	for i, l := range queues {
		marked[i] = l
		at, ok := cs.of[queue{l.Group, l.Subscriber}]
		if !ok || l.After != (storage.Position{}) || !now.Before(at.ends) {
			rest = append(rest, i)
			continue
		}
		marked[i].After = at.mark
		on = append(on, QueueOwner{Lane: i, Owner: at.owner, Subscriber: l.Subscriber})
	}
	return marked, on, rest
}

// Advance sets a cursor for each queue that reached its limit, and clears the others.
// marked comes from Follow, seen counts each queue's candidates, and kept comes from
// WithinLimits.
func (cs *Cursors) Advance(given, marked []storage.Lane, seen []int, kept []Candidate) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	last := make(map[int]Candidate, len(given))
	for _, c := range kept {
		last[c.Lane] = c
	}
	for i, l := range given {
		key := queue{l.Group, l.Subscriber}
		c, ok := last[i]
		if !ok || seen[i] < l.Limit || l.After != (storage.Position{}) { //nolint:gosec // seen has an element per queue
			delete(cs.of, key)
			continue
		}
		at := cursor{owner: c.Owner, mark: c.position(), ends: time.Now().Add(cursorLife)}
		if marked[i].After != (storage.Position{}) {
			at.ends = cs.of[key].ends
		}
		if cs.of == nil {
			cs.of = map[queue]cursor{}
		}
		cs.of[key] = at
	}
}

package engine

import "time"

// OccupiedAfter is how long all workers must be busy with the same runs before the waiting lines no
// longer count on them.
const OccupiedAfter = 800 * time.Millisecond

func (q *Queue[K]) isFull() bool { return q.Workers > 0 && q.busy >= q.Workers }

func (q *Queue[K]) occupied() bool { return q.isFull() && time.Since(q.full) >= OccupiedAfter }

// BookSpare books a turn for a line's spare worker, and does not wait. It succeeds if the line has no run and the other
// workers keep it waiting. That run ends with SpareDone. Otherwise waiting reports whether the line has rows.
func (q *Queue[K]) BookSpare(key K) (lease *Lease, ok, waiting bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	l := q.lines[key]
	if l == nil || l.rows == 0 {
		return nil, false, false
	}
	starved := q.occupied() || q.isFull() && time.Since(l.moved) >= OccupiedAfter
	if l.running > 0 || !starved || q.held > 0 || q.gathering(l) {
		return nil, false, true
	}
	_, from := l.next(q.Rules)
	if from == nil {
		return nil, false, true
	}
	l.running = 1
	l.booked = 1
	l.moved = time.Now()
	return (*from)[0].Lease, true, true
}

// SpareDone ends a run that BookSpare began.
func (q *Queue[K]) SpareDone(key K) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.endRun(key)
}

// Prefer gives a line the next turn among those with as few runs. It reports whether the line has
// rows or runs.
func (q *Queue[K]) Prefer(key K) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	l := q.lines[key]
	if l != nil && l.slot != nil {
		q.ring.MoveToFront(l.slot)
	}
	return l != nil
}

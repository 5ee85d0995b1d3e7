package engine

import (
	"slices"
	"time"
)

// Batching is how the rows of a line of a Queue are gathered. The zero value gathers none.
type Batching struct {
	Size int           // the most rows, including those of runs
	Wait time.Duration // for more, from the arrival of the first
	// Recovered batches the rows that have seen one crash like any other, because each call is
	// scarce. They run alone only after a second crash, during their attempt.
	Recovered bool
}

// gathering reports whether a line waits for more rows, and then sets the alarm. Retries and
// recovered rows do not wait.
func (q *Queue[K]) gathering(l *line[K]) bool {
	if l.batching.Wait == 0 || len(l.suspects)+len(l.again) > 0 || l.rows >= l.batching.Size || l.bytes >= q.maxBytes(l.key) {
		return false
	}
	until, now := l.fresh[0].arrived.Add(l.batching.Wait), time.Now()
	if !until.After(now) {
		return false
	}
	if !q.alarm.After(now) || until.Before(q.alarm) {
		q.alarm = until
		time.AfterFunc(until.Sub(now), q.wakeAll)
	}
	return true
}

// takeBatch takes rows of one tenant. They are also of one kind, so that a row that has failed
// does not spoil a batch of new ones. A row that has passed the gate goes alone.
func (l *line[K]) takeBatch(maxBytes int64) (rs []*Row) {
	from, room := l.source(), l.batching.Size
	if from == &l.suspects {
		room = 1
	}
	l.turn = !l.turn
	list, skipped, i := *from, 0, 0
	for first := list[0]; i < len(list) && room > 0; i++ {
		r := list[i]
		if r.Tenant != first.Tenant {
			list[skipped] = r
			skipped++
			continue
		}
		rows, bytes := r.weight()
		if room, maxBytes = room-rows, maxBytes-bytes; r != first && (room < 0 || maxBytes < 0 || r.Lease != first.Lease) {
			break
		}
		l.count(r, -1)
		rs = append(rs, r)
	}
	*from = slices.Delete(list, skipped, i)
	return rs
}

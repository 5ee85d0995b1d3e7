package engine

import "time"

// Batching is how the rows of a line of a Queue are gathered. The zero value gathers none.
type Batching struct {
	Size int           // the most rows, including those of runs
	Wait time.Duration // for more, from the arrival of the first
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

// takeBatch takes rows of one kind, so that a row that has failed does not spoil a batch of
// new ones. A row recovered from a crash goes alone.
func (l *line[K]) takeBatch(maxBytes int64) (rs []*Row) {
	from, room := l.source(), l.batching.Size
	if from == &l.suspects {
		room = 1
	}
	l.turn = !l.turn
	for len(*from) > 0 {
		rows, bytes := (*from)[0].weight()
		if room, maxBytes = room-rows, maxBytes-bytes; len(rs) > 0 && (room < 0 || maxBytes < 0 || (*from)[0].Lease != rs[0].Lease) {
			break
		}
		rs = append(rs, l.pop(from))
	}
	return rs
}

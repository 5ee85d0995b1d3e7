package engine

import "time"

// Batching is how the rows of a line of a Queue are gathered. The zero value gathers none.
type Batching struct {
	Size int           // the most rows, including those of runs
	Wait time.Duration // for more, from the arrival of the first
	// OnlyWhileBusy limits Wait to the time in which the line has another run, as in a group commit.
	// Rows of several tenants, which cannot form one batch, then do not wait either.
	OnlyWhileBusy bool
	// Recovered batches the rows that have seen one crash like any other, because each call is
	// scarce. They run alone only after a second crash, during their attempt.
	Recovered bool
}

// gathering reports whether a line waits for more rows, and then sets the alarm. Retries,
// requeued and recovered rows do not wait.
func (q *Queue[K]) gathering(l *line[K]) bool {
	if l.batching.Wait == 0 || len(l.suspects) > 0 || l.rows >= l.batching.Size || l.bytes >= q.maxBytes(l.key) {
		return false
	}
	if l.batching.OnlyWhileBusy && (l.running == l.booked || l.turns.Len() > 1) {
		return false
	}
	now := time.Now()
	first := now
	for e := l.turns.Front(); e != nil; e = e.Next() {
		t := e.Value.(*tenantLine)
		if len(t.again) > 0 || t.fresh[0].requeued {
			return false
		}
		if t.fresh[0].arrived.Before(first) {
			first = t.fresh[0].arrived
		}
	}
	until := first.Add(l.batching.Wait)
	if !until.After(now) {
		return false
	}
	if !q.alarm.After(now) || until.Before(q.alarm) {
		q.alarm = until
		time.AfterFunc(until.Sub(now), q.Wake)
	}
	return true
}

// takeBatch takes rows of one tenant. They are also of one kind, so that a row that has failed
// does not spoil a batch of new ones. A row that has passed the gate or was requeued goes alone.
func (q *Queue[K]) takeBatch(l *line[K]) []*Row {
	t, from := l.next(q.Rules)
	if t == nil {
		return nil
	}
	size := max(1, l.batching.Size)
	if q.Rules.Alone != nil && q.Rules.Alone(l.key, (*from)[0]) || from == &l.suspects || (*from)[0].requeued {
		size = 1
	}
	t.running++
	rs := l.take(nil, t, from, size, q.maxBytes(l.key))
	q.tidy(l)
	q.wakeNext()
	return rs
}

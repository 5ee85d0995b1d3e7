package processor

import (
	"slices"
	"time"

	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/storage"
)

const (
	// readAheadDepth is the most rows, or key runs, of one key that a poll reads.
	readAheadDepth = 16
	// deepReadAhead replaces it for keys whose rows are expected to finish within readAheadFor.
	deepReadAhead = 128
	// quickRun is the duration of a key run below which a takeover for each would be a large part of its cost.
	quickRun = readAheadFor / readAheadDepth
	// readAheadFor is how long they can start without another poll.
	readAheadFor = 250 * time.Millisecond
)

// readAhead holds owned rows that a poll saw directly behind the head of their key. Each
// is the head once its predecessor has succeeded, which saves two queries per row or key run.
type readAhead struct {
	polls []aheadPoll             // oldest first
	next  map[storage.ID]aheadRow // by the id of the predecessor
	bytes int
}

// aheadPoll stays open, so that it refuses rows that were started or shared since.
type aheadPoll struct {
	poll  *engine.Poll
	ends  time.Time
	after []storage.ID
}

type aheadRow struct {
	rec  *storage.Record
	poll *engine.Poll
	// queues has the subscribers among which its key has been read ahead, if there are several.
	queues []string
}

// pollDepth returns how many rows of each key a poll for these requests reads.
func (o *Order) pollDepth(l *KeyLane, list []*request) int {
	keys, length := len(list), max(1, l.Run)
	depth := deepReadAhead
	for _, a := range list {
		if a.took <= 0 {
			depth = readAheadDepth
			break
		}
		depth = min(depth, max(readAheadDepth, int(readAheadFor/2/a.took)))
	}
	runs := min(depth, min(l.Limit, o.cfg.BatchSize)/keys/length)
	if length > 1 && !slices.ContainsFunc(list, func(a *request) bool { return a.took < readAheadFor }) {
		runs = min(runs, 1) // further key runs would expire before their turn
	}
	switch {
	case runs > 0:
		return runs * length
	case l.Deep:
		return l.Run
	}
	return min(l.Run, l.Limit/keys)
}

// firstOfEachKey returns the heads among the rows of a query with a Depth.
func firstOfEachKey(rows []storage.Head) []storage.Head {
	return slices.CompactFunc(slices.Clone(rows), func(a, b storage.Head) bool { return a.Key == b.Key })
}

// readable returns a test for the rows that a poll may read ahead. Beside its own, an instance takes over the
// rows of a key whose previous one it has just handled quickly. That is true of one instance at a time, so two
// do not divide a key's rows between them.
func readable(owner int64, asked map[string]*request) func(storage.Head) bool {
	return func(r storage.Head) bool {
		return r.Owner == owner || !r.Living && asked[r.Key].followsQuickRun()
	}
}

// followsQuickRun reports whether this instance has just handled the key's previous row, and quickly. a may be nil.
func (a *request) followsQuickRun() bool {
	return a != nil && a.next && a.succeeded != storage.ID{} && a.took < quickRun
}

// earmarker is optional on a KeyTaker that shares rows with other instances.
type earmarker interface {
	// Earmark is told of rows that were taken over ahead of their turn. It makes them unowned again
	// unless they start soon.
	Earmark(recs []*storage.Record)
}

// successors selects the due, readable rows that follow the given heads without a gap, up
// to maxBytes. It maps their ids to those of their predecessors.
func successors(rows []storage.Head, heads []storage.ID, readable func(storage.Head) bool, maxBytes int) map[storage.ID]storage.ID {
	selected, before := make(map[storage.ID]bool, len(heads)), map[storage.ID]storage.ID{}
	for _, id := range heads {
		selected[id] = true
	}
	for i := 1; i < len(rows); i++ {
		if prev, r := rows[i-1], rows[i]; r.Key == prev.Key && selected[prev.ID] && readable(r) && r.DueIn <= 0 && r.Bytes <= maxBytes {
			selected[r.ID] = true
			before[r.ID] = prev.ID
			maxBytes -= r.Bytes
		}
	}
	return before
}

// keep stores the successors among recs, and takes over ending the poll.
func (a *readAhead) keep(poll *engine.Poll, recs []*storage.Record, sel *selection) {
	p := aheadPoll{poll: poll, ends: time.Now().Add(readAheadFor)}
	for _, rec := range recs {
		if prev, ok := sel.before[rec.ID]; ok && !rec.Final && !rec.Held() {
			a.remove(prev)
			a.next[prev] = aheadRow{rec, poll, sel.queues[groupKey{rec.Group, rec.Key}]}
			p.after = append(p.after, prev)
			a.bytes += int(engine.Size(rec))
		}
	}
	if len(p.after) == 0 {
		poll.End()
		return
	}
	a.polls = append(a.polls, p)
}

func (a *readAhead) remove(prev storage.ID) (row aheadRow, ok bool) {
	if row, ok = a.next[prev]; ok {
		delete(a.next, prev)
		a.bytes -= int(engine.Size(row.rec))
	}
	return row, ok
}

// take adds the next row of a key, or its next key run, to the in-flight set. It leaves a shorter key
// run to a poll, which may find more rows, and so it does with a key run that has seen a crash.
func (a *readAhead) take(prev storage.ID, queue queueKey, length int) (recs []*storage.Record) {
	for id, n := prev, 0; n < length; n++ {
		row, ok := a.next[id]
		if !ok || keyOfRow(row.rec) != queue || length > 1 && row.rec.Takeovers > 0 {
			return nil
		}
		id = row.rec.ID
	}
	for range length {
		row, _ := a.remove(prev)
		if !row.poll.Take(row.rec.ID) {
			break
		}
		recs = append(recs, row.rec)
		prev = row.rec.ID
	}
	return recs
}

// expire drops the rows of the polls that have ended by the given time.
func (a *readAhead) expire(now time.Time) {
	for ; len(a.polls) > 0 && !a.polls[0].ends.After(now); a.polls = a.polls[1:] {
		p := a.polls[0]
		for _, prev := range p.after {
			if a.next[prev].poll == p.poll {
				a.remove(prev)
			}
		}
		p.poll.End()
	}
}

func (a *readAhead) clear() { a.expire(time.Now().Add(readAheadFor)) }

// admitReadAhead starts the requested keys whose next row or key run is in memory, and returns the
// requests that need a poll.
func (o *Order) admitReadAhead(lease *engine.Lease, l *KeyLane, list []*request) (rest []*request) {
	var admitted []*storage.Record
	o.mu.Lock()
	queue := queueKey{l.Group, l.Subscriber}
	s := o.state(queue)
	for _, a := range list {
		if _, busy := s.busy[a.key]; busy {
			continue // requested again when its row is terminal
		}
		queues := o.ahead.next[a.succeeded].queues
		var recs []*storage.Record
		if length := max(1, l.Run); a.alone == 0 && (l.Limit >= length || l.Deep && l.Limit > 0) {
			recs = o.ahead.take(a.succeeded, queue, length)
		}
		if len(recs) == 0 {
			rest = append(rest, a)
			continue
		}
		run := keyRun{ids: make([]storage.ID, len(recs)), begun: time.Now(), siblings: queues}
		if next := o.ahead.next[recs[len(recs)-1].ID]; next.queues != nil {
			run.nextQueue = next.rec.Subscriber
		}
		for i, rec := range recs {
			run.ids[i] = rec.ID
			if rec.Takeovers == 1 {
				rec.Takeovers = 0 // as in beginRun
			}
		}
		s.busy[a.key] = run
		admitted = append(admitted, recs...)
		l.Limit -= len(recs)
	}
	o.mu.Unlock()
	o.cfg.Taker.Admit(lease, admitted)
	return rest
}

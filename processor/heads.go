package processor

import (
	"context"
	"time"

	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/storage"
)

// smallPoll is the most keys that a poll asks for if it cannot take them all. In a larger poll, reading
// the surplus twice costs more than the round trip that it may save.
const smallPoll = 48

// pollRequested polls the requested keys that are due, and reduces the queues' limits
// by what it takes.
func (o *Order) pollRequested(ctx context.Context, lease *engine.Lease, queues []KeyLane) error {
	var polls []*queuePoll
	for i := range queues {
		l := &queues[i]
		key := queueKey{l.Group, l.Subscriber}
		o.mu.Lock()
		var list []*request
		if s := o.queues[key]; s != nil && l.Limit > 0 {
			keys := 1 + (l.Limit-1)/max(1, s.depth)
			list = s.requests.due(time.Now(), min(pageFor(keys, o.cfg.BatchSize), max(keys, smallPoll)))
		}
		o.mu.Unlock()
		if len(list) == 0 {
			continue
		}
		if list = o.admitReadAhead(lease, l, list); len(list) == 0 {
			continue
		}
		polls = append(polls, pollOfKeys(l, list, o.pollDepth(l, list)))
	}
	for len(polls) > 0 {
		n, err := o.poll(ctx, lease, polls, o.cfg.Taker.Admit)
		if err != nil {
			n = len(polls)
		}
		for _, p := range polls[:n] {
			o.requestAgain(p, err)
		}
		if err != nil {
			return err
		}
		polls = polls[n:]
	}
	return nil
}

// requestAgain reschedules the keys that need another poll.
func (o *Order) requestAgain(p *queuePoll, err error) {
	now := time.Now()
	o.mu.Lock()
	defer o.mu.Unlock()
	s := o.state(p.queue())
	for _, key := range p.query.Keys {
		a := p.asked[key]
		if _, busy := s.busy[a.key]; busy {
			continue // asked again when its row is final
		}
		next, again := *a, true
		f, some := p.found[a.key]
		switch {
		case err != nil || f.what == noCapacity:
		case !some && a.missing:
			next, again = a.again(now, 0, a.maxWait)
		case f.what == foreign:
			next, again = a.again(now, foreignFirst, foreignLast)
		case f.what == behindSibling:
			o.passToSiblings(p.lane.Group, f.next, *a)
			again = false
		case f.what == behindKey && f.first != "":
			s.requests.put(request{key: f.first, at: now})
			next, again = a.again(now, foreignFirst, foreignLast)
		case f.what == notYet:
			next.at = f.at
			next.next = false
		default:
			again = false
		}
		if again {
			s.requests.putWithin(next, maxRequests+o.cfg.BatchSize)
		}
	}
}

// scannable returns the queues in which a scan can continue now. It is called before
// requested keys use up the capacity, so that they cannot starve the other keys.
func (o *Order) scannable(queues []KeyLane) (open []*KeyLane) {
	now := time.Now()
	for i, l := range queues {
		if c := o.cursors[queueKey{l.Group, l.Subscriber}]; c != nil && l.Limit > 0 && !o.nextPage(c).After(now) {
			open = append(open, &queues[i])
		}
	}
	return open
}

// nextPage returns the earliest time for the next page of a queue.
func (o *Order) nextPage(c *keyCursor) time.Time {
	if c.blocked {
		return o.blockedRest
	}
	return time.Time{}
}

// scan reads a page of each queue. It ends when no queue can continue; one without
// capacity, or with blocked keys, keeps its cursor and does not delay the next scan of the others.
func (o *Order) scan(ctx context.Context, lease *engine.Lease, queues []*KeyLane) error {
	begun, more := time.Now(), false
	var polls []*queuePoll
	for _, l := range queues {
		key := queueKey{l.Group, l.Subscriber}
		if l.Limit <= 0 && o.crowded(key) {
			continue
		}
		cursor := o.cursors[key]
		q := storage.HeadQuery{Group: l.Group, Subscriber: l.Subscriber, After: cursor.after, Limit: o.cfg.BatchSize, DueWithin: cursor.dueWithin()}
		polls = append(polls, &queuePoll{lane: l, query: q})
	}
	for len(polls) > 0 {
		first, asked := polls[0], time.Now()
		n, err := o.poll(ctx, lease, polls, o.cfg.Taker.Admit)
		if err != nil {
			cursor := o.cursors[first.queue()]
			cursor.failed = cursor.failed || first.skips()
			return err
		}
		if first.skips() && len(first.found) < first.query.Limit { // a full page need not have skipped anything
			o.skipped += time.Since(asked)
		}
		blocked := false
		for _, p := range polls[:n] {
			if o.proceed(p.queue(), p.found) {
				blocked = blocked || o.cursors[p.queue()].blocked
				more = more || !o.cursors[p.queue()].blocked
			}
		}
		if blocked {
			took := time.Since(asked)
			o.blockedRest = later(o.blockedRest, time.Now()).Add(9 * took)
			o.spent -= took
		}
		polls = polls[n:]
	}
	o.spent += time.Since(begun)
	if o.scanning && !more {
		o.end()
	}
	return nil
}

// crowded reports whether a queue has too many requests to add a page of keys.
func (o *Order) crowded(queue queueKey) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return len(o.state(queue).requests.order) > maxRequests
}

// proceed requests the keys of a page that could not start, moves the queue's cursor
// past them, and reports whether another page follows.
func (o *Order) proceed(queue queueKey, found map[string]finding) (more bool) {
	now := time.Now()
	o.mu.Lock()
	defer o.mu.Unlock()
	s := o.state(queue)
	for key, f := range found {
		switch f.what {
		case notYet:
			s.requests.put(request{key: key, at: f.at})
		case noCapacity: // above maxRequests, so that new rows cannot keep old ones out
			s.requests.putWithin(request{key: key, at: now}, maxRequests+o.cfg.BatchSize)
		}
	}
	if len(found) < o.cfg.BatchSize {
		delete(o.cursors, queue)
		return false
	}
	o.cursors[queue].advance(found)
	return true
}

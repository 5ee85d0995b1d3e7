package processor

import (
	"context"
	"slices"
	"time"

	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/storage"
)

// pollRequested polls the requested keys that are due, and reduces the queues' limits
// by what it takes.
func (o *Order) pollRequested(ctx context.Context, lease *engine.Lease, queues []KeyLane) error {
	for i := range queues {
		l := &queues[i]
		key := queueKey{l.Group, l.Subscriber}
		o.mu.Lock()
		var list []*request
		if s := o.queues[key]; s != nil && l.Limit > 0 {
			list = s.requests.due(time.Now(), pageFor(1+(l.Limit-1)/max(1, s.depth), o.cfg.BatchSize))
		}
		o.mu.Unlock()
		if len(list) == 0 {
			continue
		}
		if list = o.admitReadAhead(lease, l, list); len(list) == 0 {
			continue
		}
		q := storage.HeadQuery{Group: l.Group, Subscriber: l.Subscriber, Depth: o.pollDepth(l, list)}
		asked := make(map[string]*request, len(list))
		for _, a := range list {
			q.Keys, asked[a.key] = append(q.Keys, a.key), a
		}
		found, err := o.poll(ctx, lease, l, q, asked, o.cfg.Taker.Admit)
		o.requestAgain(key, list, found, err)
		if err != nil {
			return err
		}
	}
	return nil
}

// requestAgain reschedules the keys that need another poll.
func (o *Order) requestAgain(queue queueKey, list []*request, found map[string]finding, err error) {
	now := time.Now()
	o.mu.Lock()
	defer o.mu.Unlock()
	s := o.state(queue)
	for _, a := range list {
		if _, busy := s.busy[a.key]; busy {
			continue // asked again when its row is final
		}
		next, again := *a, true
		f, some := found[a.key]
		switch {
		case err != nil || f.what == noCapacity:
		case !some && a.missing:
			next, again = a.again(now, 0, a.maxWait)
		case f.what == foreign:
			next, again = a.again(now, foreignFirst, foreignLast)
		case f.what == notYet:
			next.at, next.next = f.at, false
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
	for i, l := range queues {
		key := queueKey{l.Group, l.Subscriber}
		if _, some := o.cursors[key]; some && l.Limit > 0 {
			open = append(open, &queues[i])
		}
	}
	return open
}

// scan reads a page of each queue. It ends when no queue can continue; one without
// capacity keeps its cursor and does not delay the next scan of the others.
func (o *Order) scan(ctx context.Context, lease *engine.Lease, queues []*KeyLane) error {
	begun, more := time.Now(), false
	for _, l := range queues {
		key := queueKey{l.Group, l.Subscriber}
		if l.Limit <= 0 && o.crowded(key) {
			continue
		}
		cursor, asked := o.cursors[key], time.Now()
		q := storage.HeadQuery{Group: l.Group, Subscriber: l.Subscriber, After: cursor.after, Limit: o.cfg.BatchSize, DueWithin: cursor.dueWithin()}
		found, err := o.poll(ctx, lease, l, q, nil, o.cfg.Taker.Admit)
		if err != nil {
			cursor.failed = cursor.failed || q.DueWithin > 0
			return err
		}
		if q.DueWithin > 0 && len(found) < q.Limit { // a full page need not have skipped anything
			o.skipped += time.Since(asked)
		}
		more = o.proceed(key, found) || more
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

// finding is what a poll has found of a key.
type finding struct {
	what  what
	at    time.Time     // notYet: when
	dueIn time.Duration // of the head
}

type what uint8

const (
	taken      what = iota // its row is in flight or held, or was not there any more
	foreign                // another live instance works on it
	notYet                 // its row is this instance's, and will be due
	noCapacity             // its row could be taken
)

// poll reads heads and takes the due ones that are this instance's or have no live
// owner.
func (o *Order) poll(
	ctx context.Context, lease *engine.Lease, l *KeyLane, q storage.HeadQuery, asked map[string]*request, admit func(*engine.Lease, []*storage.Record),
) (map[string]finding, error) {
	ctx, cancel := pollContext(ctx, lease)
	defer cancel()
	poll := o.cfg.Hand.Begin()
	var recs []*storage.Record
	var before map[storage.ID]storage.ID
	defer func() { o.ahead.keep(poll, recs, before) }()
	loadBytes := o.cfg.MaxBytes
	if len(q.Keys) > l.Limit { // some of them would be read in vain
		loadBytes = 0
	}
	heads, loaded, err := lease.LoadHeads(ctx, q, loadBytes)
	if err != nil {
		return nil, err
	}
	inRequestOrder(heads, q.Keys)
	found, own, orphans := o.sort(lease.Number(), l, firstOfEachKey(heads), o.depths(l, q, heads))
	before = successors(heads, withSuccessors(slices.Concat(own, orphans), heads, asked, l), readable(lease.Number(), asked), o.cfg.MaxBytes-o.ahead.bytes)
	takenAhead := map[storage.ID]bool{}
	for _, h := range heads {
		if _, ahead := before[h.ID]; ahead && h.Owner == lease.Number() {
			own = append(own, h.ID)
		} else if ahead {
			orphans, takenAhead[h.ID] = append(orphans, h.ID), true
		}
	}
	if recs, err = read(ctx, lease, own, orphans, loaded); err != nil {
		return nil, err
	}
	var admitted []*storage.Record
	o.mu.Lock()
	s := o.state(queueKey{l.Group, l.Subscriber})
	for _, rec := range recs {
		if _, waits := before[rec.ID]; !waits && rec.Key != "" && !rec.Final && poll.Take(rec.ID) {
			s.busy[rec.Key], admitted = beginRun(rec, asked[rec.Key], l), append(admitted, rec)
		}
	}
	o.mu.Unlock()
	if l.Run > 1 {
		admitted, err = o.extend(ctx, lease, l, poll, heads, admitted, recs)
		for _, rec := range admitted {
			delete(before, rec.ID)
		}
	}
	if r, ok := o.cfg.Taker.(reserver); ok && len(takenAhead) > 0 {
		r.Reserve(lease, slices.DeleteFunc(slices.Clone(recs), func(rec *storage.Record) bool {
			_, waits := before[rec.ID]
			return !waits || !takenAhead[rec.ID]
		}))
	}
	l.Limit -= len(admitted)
	admit(lease, admitted)
	return found, err
}

// beginRun returns the run that a head begins. a is the request for its key, if there is one.
func beginRun(head *storage.Record, a *request, l *KeyLane) keyRun {
	run := keyRun{ids: []storage.ID{head.ID}, begun: time.Now()}
	if a != nil {
		run.alone = a.alone
	}
	if a != nil && a.next && head.Takeovers == 1 {
		head.Takeovers = 0 // it was behind another row when its owner crashed, so it is no suspect
	}
	if head.Takeovers > 1 || head.Takeovers == 1 && !l.Batching.Recovered {
		run.alone = l.Run
	}
	return run
}

// read returns the rows that this instance owns, and those that it can take over. It needs no statement
// for those that the poll has loaded already.
func read(ctx context.Context, lease *engine.Lease, own, orphans []storage.ID, loaded []*storage.Record) (recs []*storage.Record, err error) {
	missing := make(map[storage.ID]bool, len(own)+len(orphans))
	for _, id := range slices.Concat(own, orphans) {
		missing[id] = true
	}
	for _, rec := range loaded {
		if missing[rec.ID] {
			recs, missing[rec.ID] = append(recs, rec), false
		}
	}
	known := func(id storage.ID) bool { return !missing[id] }
	own, orphans = slices.DeleteFunc(own, known), slices.DeleteFunc(orphans, known)
	if len(own) > 0 {
		more, _, err := lease.Due(ctx, storage.Query{IDs: own})
		if err != nil {
			return nil, err
		}
		recs = append(recs, more...)
	}
	if len(orphans) > 0 {
		more, err := lease.TakeOver(ctx, storage.Query{IDs: orphans}) // no lock: by id, the first instance takes the rows
		if err != nil {
			return nil, err
		}
		recs = append(recs, more...)
	}
	return recs, nil
}

// inRequestOrder sorts heads like keys, so that the longest wait ends first.
func inRequestOrder(heads []storage.Head, keys []string) {
	rank := make(map[string]int, len(keys))
	for i, key := range keys {
		rank[key] = i
	}
	slices.SortStableFunc(heads, func(a, b storage.Head) int { return rank[a.Key] - rank[b.Key] })
}

// sort classifies heads, taking as many as the capacity and MaxBytes allow. depths, if set, has
// the capacity that each key needs.
func (o *Order) sort(number int64, l *KeyLane, heads []storage.Head, depths map[string]int) (found map[string]finding, own, orphans []storage.ID) {
	found = make(map[string]finding, len(heads))
	now := time.Now()
	capacity, bytes := l.Limit, 0
	o.mu.Lock()
	defer o.mu.Unlock()
	s := o.state(queueKey{l.Group, l.Subscriber})
	for _, h := range heads {
		f := finding{dueIn: h.DueIn}
		_, busy := s.busy[h.Key]
		mine := h.Owner == number
		held, callback := storage.HeldAt(now.Add(h.DueIn))
		switch {
		case busy, held && !callback:
		case !mine && h.Living:
			f.what = foreign
		case h.DueIn > 0 && !held:
			f.what, f.at = notYet, now.Add(h.DueIn)
		case capacity <= 0 || bytes > o.cfg.MaxBytes:
			f.what = noCapacity
		default:
			capacity -= max(1, depths[h.Key])
			bytes += h.Bytes
			if mine {
				own = append(own, h.ID)
			} else {
				orphans = append(orphans, h.ID)
				f.what = foreign // unless it is taken
			}
		}
		found[h.Key] = f
	}
	return found, own, orphans
}

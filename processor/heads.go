package processor

import (
	"context"
	"time"

	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/storage"
)

// pollRequested polls the requested keys that are due, and reduces the queues' limits
// by what it takes.
func (o *Order) pollRequested(ctx context.Context, t *engine.Lease, lanes []KeyLane) error {
	for i := range lanes {
		l := &lanes[i]
		key := queueKey{l.Group, l.Subscriber}
		o.mu.Lock()
		var list []*request
		if s := o.lanes[key]; s != nil {
			list = s.requests.due(time.Now(), min(l.Limit, o.cfg.BatchSize))
		}
		o.mu.Unlock()
		if len(list) == 0 {
			continue
		}
		q := storage.HeadQuery{Group: l.Group, Subscriber: l.Subscriber}
		for _, a := range list {
			q.Keys = append(q.Keys, a.key)
		}
		found, err := o.poll(ctx, t, l, q, untried(list))
		o.requestAgain(key, list, found, err)
		if err != nil {
			return err
		}
	}
	return nil
}

// untried returns the keys whose head was still behind another row when its owner
// crashed, and so cannot have caused the crash.
func untried(list []*request) map[string]bool {
	keys := map[string]bool{}
	for _, a := range list {
		if a.next {
			keys[a.key] = true
		}
	}
	return keys
}

// requestAgain reschedules the keys that need another poll.
func (o *Order) requestAgain(lane queueKey, list []*request, found map[string]finding, err error) {
	now := time.Now()
	o.mu.Lock()
	defer o.mu.Unlock()
	s := o.state(lane)
	for _, a := range list {
		if _, busy := s.busy[a.key]; busy {
			continue // asked again when its row is final
		}
		next, again := *a, true
		f, some := found[a.key]
		switch {
		case err != nil || f.what == noCapacity:
		case !some && a.missing:
			next, again = a.again(now, 0, a.most)
		case f.what == foreign:
			next, again = a.again(now, foreignFirst, foreignLast)
		case f.what == notYet:
			next.at, next.next = f.at, false
		default:
			again = false
		}
		if again {
			s.requests.put(next)
		}
	}
}

// scan reads a page of each queue that is not read to its end.
func (o *Order) scan(ctx context.Context, t *engine.Lease, lanes []KeyLane) error {
	if len(o.cursors) == 0 {
		return nil
	}
	begun := time.Now()
	there := map[queueKey]bool{}
	for i := range lanes {
		l := &lanes[i]
		key := queueKey{l.Group, l.Subscriber}
		there[key] = true
		after, some := o.cursors[key]
		if !some || l.Limit <= 0 {
			continue
		}
		found, err := o.poll(ctx, t, l, storage.HeadQuery{Group: l.Group, Subscriber: l.Subscriber, After: after, Limit: o.cfg.BatchSize}, nil)
		if err != nil {
			return err
		}
		o.proceed(key, found)
	}
	for key := range o.cursors {
		if !there[key] {
			delete(o.cursors, key)
		}
	}
	o.spent += time.Since(begun)
	if len(o.cursors) == 0 {
		o.end()
	}
	return nil
}

// proceed moves the cursor of a queue to the last key before the first one that
// there was no capacity for, and expects rows that will be due.
func (o *Order) proceed(lane queueKey, found map[string]finding) {
	last, stop := o.cursors[lane], ""
	for key, f := range found {
		if f.what == noCapacity && (stop == "" || key < stop) {
			stop = key
		}
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	s := o.state(lane)
	for key, f := range found {
		if stop != "" && key >= stop {
			continue
		}
		last = max(last, key)
		if f.what == notYet {
			s.requests.put(request{key: key, at: f.at})
		}
	}
	if stop == "" && len(found) < o.cfg.BatchSize {
		delete(o.cursors, lane)
		return
	}
	o.cursors[lane] = last
}

// finding is what a poll has found of a key.
type finding struct {
	what what
	at   time.Time // notYet: when
}

type what uint8

const (
	taken      what = iota // its row is in flight, or was not there any more
	foreign                // another live instance works on it
	notYet                 // its row is this instance's, and will be due
	noCapacity             // its row could be taken
)

// poll reads heads and takes the due ones that are this instance's or have no live
// owner.
func (o *Order) poll(ctx context.Context, t *engine.Lease, l *KeyLane, q storage.HeadQuery, untried map[string]bool) (map[string]finding, error) {
	ctx, cancel := pollContext(ctx, t)
	defer cancel()
	poll := o.cfg.Hand.Begin()
	defer poll.End()
	heads, err := t.Heads(ctx, q)
	if err != nil {
		return nil, err
	}
	found, own, orphans := o.sort(t.Number(), l, heads)
	var recs []*storage.Record
	if len(own) > 0 {
		if recs, _, err = t.Due(ctx, storage.Query{IDs: own}); err != nil {
			return nil, err
		}
	}
	if len(orphans) > 0 {
		more, err := t.TakeOver(ctx, storage.Query{IDs: orphans}) // no lock: by id, rows are taken by whoever comes first
		if err != nil {
			return nil, err
		}
		recs = append(recs, more...)
	}
	var admitted []*storage.Record
	o.mu.Lock()
	s := o.state(queueKey{l.Group, l.Subscriber})
	for _, rec := range recs {
		if rec.Key != "" && !rec.Final && poll.Take(rec.ID) {
			s.busy[rec.Key] = rec.ID
			if rec.Takeovers == 1 && untried[rec.Key] {
				rec.Takeovers = 0 // it was never attempted, so it is no suspect
			}
			admitted = append(admitted, rec)
		}
	}
	o.mu.Unlock()
	l.Limit -= len(admitted)
	o.cfg.Taker.Admit(t, admitted)
	return found, nil
}

// sort classifies heads, taking as many as the capacity and MaxBytes allow.
func (o *Order) sort(number int64, l *KeyLane, heads []storage.Head) (found map[string]finding, own, orphans []storage.ID) {
	found = make(map[string]finding, len(heads))
	now := time.Now()
	capacity, bytes := l.Limit, 0
	o.mu.Lock()
	defer o.mu.Unlock()
	s := o.state(queueKey{l.Group, l.Subscriber})
	for _, h := range heads {
		var f finding
		_, busy := s.busy[h.Key]
		mine := h.Owner == number
		switch {
		case busy:
		case !mine && h.Living:
			f.what = foreign
		case h.DueIn > 0:
			f = finding{notYet, now.Add(h.DueIn)}
		case capacity <= 0 || bytes > o.cfg.MaxBytes:
			f.what = noCapacity
		default:
			capacity--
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

package processor

import (
	"context"
	"slices"
	"time"

	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/storage"
)

// keyRun is the rows of a key that are in flight.
type keyRun struct {
	ids   []storage.ID
	begun time.Time
	// pollAfter means that the key is polled when the last row has left, whatever became of it.
	pollAfter bool
	// failed means that a row has left without a stored success, so only a poll can find the head.
	failed bool
	// alone is how many more rows of the key start without a run. After a crash, any row of
	// the run that was in flight may be its cause.
	alone int
	// siblings may have the next row. Their requests do not wait behind those of this queue.
	siblings []string
	// nextQueue is the subscriber of the next row, if that has been read ahead among siblings.
	nextQueue string
}

// depths counts the rows of each key's next run in a deep poll, and remembers their mean, so that the next
// poll asks for no more keys than it can take.
func (o *Order) depths(l *KeyLane, q storage.HeadQuery, rows []storage.Head) map[string]int {
	if !l.Deep || len(q.Keys) == 0 {
		return nil
	}
	depths, total := make(map[string]int, len(q.Keys)), 0
	for _, r := range rows {
		if depths[r.Key] < l.Run {
			depths[r.Key]++
			total++
		}
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.state(queueKey{l.Group, l.Subscriber}).depth = total / len(q.Keys)
	return depths
}

// withSuccessors returns the heads whose successors are read in the same statement. It omits
// those that will start without a key run.
func withSuccessors(heads []storage.ID, rows []storage.Head, asked map[string]*request, l *KeyLane) []storage.ID {
	alone := map[storage.ID]bool{}
	for _, r := range rows {
		if a := asked[r.Key]; l.Run > 1 && a != nil && a.alone > 0 {
			alone[r.ID] = true
		}
	}
	return slices.DeleteFunc(heads, func(id storage.ID) bool { return alone[id] })
}

// extend puts behind each head the rows that directly follow it, as far as they are due, can be
// owned, and fit the queue's capacity. rows is the result of Heads, and known is what the poll has
// read already. It returns at least heads.
func (o *Order) extend(
	ctx context.Context, lease *engine.Lease, l *KeyLane, poll *engine.Poll, rows []storage.Head, heads, known []*storage.Record,
) ([]*storage.Record, error) {
	behind, own, orphans := o.followers(lease.Number(), l, rows, heads)
	recs, err := read(ctx, lease, own, orphans, known)
	if err != nil {
		return heads, err
	}
	byID := make(map[storage.ID]*storage.Record, len(recs))
	for _, rec := range recs {
		byID[rec.ID] = rec
	}
	all := make([]*storage.Record, 0, len(heads)+len(byID))
	o.mu.Lock()
	defer o.mu.Unlock()
	s := o.state(queueKey{l.Group, l.Subscriber})
	for _, head := range heads {
		all = append(all, head)
		run := s.busy[head.Key]
		for _, id := range behind[head.ID] {
			rec := byID[id]
			if rec == nil || rec.Final || rec.Held() || rec.Takeovers > 1 || !poll.Take(id) {
				break
			}
			rec.Takeovers = 0 // see keyRun.alone
			all = append(all, rec)
			run.ids = append(run.ids, id)
		}
		s.busy[head.Key] = run
	}
	return all, nil
}

// followers selects the rows for extend, by the ids of their heads.
func (o *Order) followers(number int64, l *KeyLane, rows []storage.Head, heads []*storage.Record) (behind map[storage.ID][]storage.ID, own, orphans []storage.ID) {
	behind = make(map[storage.ID][]storage.ID, len(heads))
	capacity, bytes := l.Limit-len(heads), o.cfg.MaxBytes
	if l.Deep { // sort has counted whole runs, and a short one would waste a worker
		capacity = len(rows)
	}
	o.mu.Lock()
	s := o.state(queueKey{l.Group, l.Subscriber})
	for _, head := range heads {
		bytes -= int(engine.Size(head))
		if s.busy[head.Key].alone == 0 && !head.Held() {
			behind[head.ID] = nil
		}
	}
	o.mu.Unlock()
	for i, head := range rows {
		if _, ok := behind[head.ID]; !ok {
			continue
		}
		for _, r := range rows[i+1 : i+min(len(rows)-i, l.Run)] {
			if r.Key != head.Key || r.Owner != number && r.Living || r.DueIn > 0 || capacity <= 0 || r.Bytes > bytes {
				break
			}
			capacity--
			bytes -= r.Bytes
			behind[head.ID] = append(behind[head.ID], r.ID)
			if r.Owner == number {
				own = append(own, r.ID)
			} else {
				orphans = append(orphans, r.ID)
			}
		}
	}
	return behind, own, orphans
}

// free removes a row from its key's run. It returns the run if that was its last row.
func (o *Order) free(r *engine.Row, pollAfter bool) (run keyRun, ended bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	s := o.state(keyOfRow(r.Record))
	run = s.busy[r.Key]
	run.failed = run.failed || !r.Succeeded
	i := slices.Index(run.ids, r.ID)
	switch {
	case i < 0:
		return run, false
	case len(run.ids) == 1:
		delete(s.busy, r.Key)
		return run, true
	}
	run.ids[i] = run.ids[0]
	run.ids = run.ids[1:]
	run.pollAfter = run.pollAfter || pollAfter
	s.busy[r.Key] = run
	return run, false
}

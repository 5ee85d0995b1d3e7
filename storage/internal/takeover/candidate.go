package takeover

import (
	"cmp"
	"slices"
	"time"

	"github.com/capbus/gocap/storage"
)

// QueueOwner pairs an index into Query.Lanes with a former owner, or 0 for unowned rows.
type QueueOwner struct {
	Lane       int
	Owner      int64
	Subscriber string
}

// Candidate is a row that may be taken over.
type Candidate struct {
	QueueOwner

	Seq   int64
	Due   int64 // microseconds since the Unix epoch
	Bytes int64
}

func (c Candidate) position() storage.Position {
	return storage.Position{DueAt: time.UnixMicro(c.Due), Seq: c.Seq}
}

// OnlyUnowned reports whether a query has Unowned, in the only form in which the engine sets that.
func OnlyUnowned(b storage.Box, q storage.Query) bool {
	fromStart := len(q.Lanes) == 1 && q.Lanes[0].After == storage.Position{}
	return q.Unowned && b == storage.Outbox && fromStart && len(q.IDs) == 0 && q.Stale == 0
}

// WithinLimits keeps the earliest candidates of each queue, of all owners together, and
// at most one beyond MaxBytes of all queues together. It reuses found, and returns
// each row once, in order of position.
func WithinLimits(found []Candidate, q storage.Query) []Candidate {
	slices.SortFunc(found, func(a, b Candidate) int {
		return cmp.Or(cmp.Compare(a.Due, b.Due), cmp.Compare(a.Seq, b.Seq))
	})
	capacity := make([]int, len(q.Lanes))
	for i, l := range q.Lanes {
		capacity[i] = l.Limit
	}
	var bytes int64
	kept, had := found[:0], make(map[int64]bool, len(found))
	for _, c := range found {
		if q.MaxBytes > 0 && bytes > int64(q.MaxBytes) {
			break
		}
		if capacity[c.Lane] > 0 && !had[c.Seq] {
			capacity[c.Lane]--
			had[c.Seq] = true
			bytes += c.Bytes
			kept = append(kept, c)
		}
	}
	return kept
}

// Rounds limits how often a takeover continues with a Remainder. Instances that poll at once
// find the same candidates, so one of them can lose a round to each of the others.
const Rounds = 64

// Remainder returns the query that replaces the candidates which another instance took
// first; it has no queues if there is nothing to replace. Without it, the caller would
// mistake a short result for an empty queue. found is in order of position.
func Remainder(q storage.Query, found []Candidate, taken []*storage.Record) storage.Query {
	got, bytes := make(map[int64]bool, len(taken)), 0
	for _, rec := range taken {
		got[rec.Position.Seq] = true
		bytes += len(rec.Headers) + len(rec.Body)
	}
	if q.MaxBytes > 0 {
		if q.MaxBytes -= bytes; q.MaxBytes <= 0 {
			return storage.Query{}
		}
	}
	queues := make([]storage.Lane, len(q.Lanes))
	for _, c := range found {
		l := &queues[c.Lane]
		l.Group = q.Lanes[c.Lane].Group
		l.Subscriber = q.Lanes[c.Lane].Subscriber
		l.After = c.position()
		if !got[c.Seq] {
			l.Limit++
		}
	}
	q.Lanes = slices.DeleteFunc(queues, func(l storage.Lane) bool { return l.Limit == 0 })
	return q
}

package gormstore

import (
	"context"
	"slices"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
	"github.com/capbus/gocap/storage/internal/takeover"
)

// fromCursors finds candidates after each queue's cursor, and from the start if it has
// none or is exhausted.
func (m *member) fromCursors(ctx context.Context, db dialect.Querier, q storage.Query, locks takeover.Locks, some bool) ([]takeover.Candidate, error) {
	given := q.Lanes
	marked, on, rest := m.cursors.Follow(given)
	var found []takeover.Candidate
	if some && len(on) > 0 {
		return append(found, takeover.Candidate{QueueOwner: on[0]}), nil
	}
	seen := make([]int, len(given))
	q.Lanes = marked
	if err := m.walk(ctx, db, &found, q, on); err != nil {
		return nil, err
	}
	for _, c := range found {
		seen[c.Lane]++
	}
	for _, p := range on {
		if seen[p.Lane] < given[p.Lane].Limit {
			marked[p.Lane] = given[p.Lane]
			seen[p.Lane] = 0
			rest = append(rest, p.Lane)
		}
	}
	pairs, err := m.orphans(ctx, db, given, rest)
	if err != nil {
		return nil, err
	}
	pairs = slices.DeleteFunc(pairs, func(p dialect.QueueOwner) bool {
		return !locks.Allow(given[p.Lane].Group, given[p.Lane].Subscriber, p.Owner)
	})
	if some {
		for _, p := range pairs {
			found = append(found, takeover.Candidate{QueueOwner: p})
		}
		return found, nil
	}
	along := len(found)
	if err := m.walk(ctx, db, &found, q, pairs); err != nil {
		return nil, err
	}
	for _, c := range found[along:] {
		seen[c.Lane]++
	}
	kept := takeover.WithinLimits(found, q)
	m.cursors.Advance(given, marked, seen, kept)
	return kept, nil
}

// orphans runs findOrphans on a subset of the queues.
func (m *member) orphans(ctx context.Context, db dialect.Querier, queues []storage.Lane, which []int) ([]dialect.QueueOwner, error) {
	part := make([]storage.Lane, len(which))
	for i, queue := range which {
		part[i] = queues[queue]
	}
	pairs, err := m.findOrphans(ctx, db, storage.Query{Lanes: part})
	for i := range pairs {
		pairs[i].Lane = which[pairs[i].Lane]
	}
	return pairs, err
}

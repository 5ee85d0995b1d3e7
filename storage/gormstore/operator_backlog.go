package gormstore

import (
	"context"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// scanBacklog lists unfinished rows that are too many to sort. Finding the next one reads their whole
// indexes, so it does that only to start at the oldest, and after a page that had only finished rows.
func (s *Store) scanBacklog(ctx context.Context, v dialect.View, p storage.Page, outOfTime func() bool) (storage.Listing, error) {
	if p.Oldest && p.After == 0 {
		start, found, err := s.skipFinished(ctx, v)
		if !found {
			return storage.Listing{}, err
		}
		v.Advance(start)
	}
	l, err := s.scanPage(ctx, v, p, outOfTime)
	if err != nil || len(l.Rows) > 0 || l.Next == 0 || outOfTime() {
		return l, err
	}
	unfiltered := dialect.View{Filter: storage.Filter{Box: v.Filter.Box}, Unfinished: true, Low: v.Low, High: v.High, Oldest: v.Oldest, Window: firstWindow}
	others, err := s.scanPage(ctx, unfiltered, storage.Page{Limit: 1}, outOfTime)
	if err != nil || len(others.Rows) > 0 || outOfTime() {
		return l, err
	}
	v.Advance(l.Next)
	l.Next, _, err = s.skipFinished(ctx, v)
	return l, err
}

// skipFinished returns the cursor just before the first unfinished row of a view. It is 0 if there is none.
func (s *Store) skipFinished(ctx context.Context, v dialect.View) (after int64, found bool, err error) {
	seq, err := dialect.ReadAll[int64](ctx, s.reader, s.operatorSQL(v.Filter.Box).NextUnfinished(v))
	switch {
	case err != nil || seq[0] == 0:
		return 0, false, err
	case v.Oldest:
		return seq[0] - 1, true, nil
	}
	return seq[0] + 1, true, nil
}

package gormstore

import (
	"cmp"
	"context"
	"database/sql"
	"slices"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// dueTimes keep the order of arrival of sorted inbox records. The last of a subscription is due at once, and each
// other one a microsecond before its successor. An insert takes longer than that for each row, so the due
// times of consecutive calls do not overlap.
type dueTimes struct {
	from   int64 // see dialect.InboxRow.DueFrom; several statements need a common time
	before map[*storage.Record]int64
}

// sortForInsert sorts by the unique key, so that concurrent inserts do not deadlock. Records with an ordering
// key keep the order of their queue. With a single writer, all keep their order, which seq then carries.
func (s *Store) sortForInsert(ctx context.Context, tx dialect.Conn, recs []*storage.Record) (sorted []*storage.Record, due dueTimes, err error) {
	d, concurrent := s.d.(dialect.ConcurrentWriter)
	if !concurrent || len(recs) == 1 {
		return recs, due, nil
	}
	due.before = make(map[*storage.Record]int64, len(recs))
	later := map[subscription]int64{}
	for _, r := range slices.Backward(recs) {
		queue := subscription{r.Group, r.Subscriber}
		due.before[r] = later[queue]
		later[queue]++
	}
	if s.batchLen(recs) < len(recs) {
		err = d.Clock().Each(ctx, tx, func(rows *sql.Rows) error { return rows.Scan(&due.from) })
	}
	sorted = slices.Clone(recs)
	slices.SortStableFunc(sorted, func(a, b *storage.Record) int {
		return cmp.Or(cmp.Compare(a.Group, b.Group), cmp.Compare(a.Subscriber, b.Subscriber), orderOfKeys(a, b))
	})
	return sorted, due, err
}

func orderOfKeys(a, b *storage.Record) int {
	switch {
	case a.Key == "" && b.Key == "":
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.MessageID, b.MessageID))
	case a.Key == "":
		return -1
	case b.Key == "":
		return 1
	}
	return 0
}

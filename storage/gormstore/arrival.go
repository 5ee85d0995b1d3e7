package gormstore

import (
	"cmp"
	"context"
	"database/sql"
	"slices"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// dueTimes keep the order of arrival of sorted inbox records. The first is due when the insert starts, and each
// other one a microsecond after its predecessor. An insert takes longer than that for each row, so all
// are due when it returns, and before those of the next call.
type dueTimes struct {
	from  int64 // see dialect.InboxRow.DueFrom; several statements need a common time
	after map[*storage.Record]int64
}

// sortForInsert sorts by the unique key, so that concurrent inserts do not deadlock. Records with an ordering
// key keep the order of their group. With a single writer, all keep their order, which seq then carries.
func (s *Store) sortForInsert(ctx context.Context, tx dialect.Conn, recs []*storage.Record) (sorted []*storage.Record, due dueTimes, err error) {
	if _, concurrent := s.d.(dialect.ConcurrentWriter); !concurrent || len(recs) == 1 {
		return recs, due, nil
	}
	due.after = make(map[*storage.Record]int64, len(recs))
	for i, r := range recs {
		due.after[r] = int64(i)
	}
	if s.batchLen(recs) < len(recs) {
		err = s.shareStartTime(ctx, tx, &due)
	}
	sorted = slices.Clone(recs)
	slices.SortStableFunc(sorted, func(a, b *storage.Record) int {
		return cmp.Or(cmp.Compare(a.Group, b.Group), orderOfKeys(a, b))
	})
	return sorted, due, err
}

// shareStartTime prepares due for an insert that takes several statements.
func (s *Store) shareStartTime(ctx context.Context, tx dialect.Conn, due *dueTimes) error {
	d, concurrent := s.d.(dialect.ConcurrentWriter)
	if !concurrent || due.from != 0 {
		return nil
	}
	return d.Clock().Each(ctx, tx, func(rows *sql.Rows) error { return rows.Scan(&due.from) })
}

func orderOfKeys(a, b *storage.Record) int {
	switch {
	case a.Key == "" && b.Key == "":
		return cmp.Or(cmp.Compare(a.Subscriber, b.Subscriber), cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.MessageID, b.MessageID))
	case a.Key == "":
		return -1
	case b.Key == "":
		return 1
	}
	return 0
}

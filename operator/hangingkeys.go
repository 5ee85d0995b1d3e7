package operator

import (
	"context"
	"slices"
	"time"

	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/storage"
)

// hangingAfter is how long an attempt must have run for its key to count as blocked.
const hangingAfter = 10 * time.Second

// addHanging adds the rows that wait for a long attempt. Only the instances' reports show those.
func (s *blockedSearch) addHanging(ctx context.Context) error {
	heads, err := s.hangingRows(ctx, s.waits.instances)
	if err != nil {
		return err
	}
	s.hanging = map[storage.ID]bool{}
	pages := map[versionGroup]storage.Page{}
	for _, head := range heads {
		s.hanging[head.ID] = true
		from, known := pages[versionGroupOf(head)]
		if !known {
			from.After = head.Position.Seq - 1
		}
		from.OrderingKeys = append(from.OrderingKeys, wire.UnscopedKey(head.Key))
		pages[versionGroupOf(head)] = from
	}
	for g, from := range pages {
		if err := s.addListed(ctx, g, from); err != nil {
			return err
		}
	}
	return nil
}

// hangingRows returns the unfinished rows with a key that have been running for long, oldest first. It leaves out
// those that have failed before, because they count as blocking anyway.
func (o *Operator) hangingRows(ctx context.Context, instances []Instance) ([]*storage.Row, error) {
	f := Filter{Box: Received, Unfinished: true}
	for _, in := range instances {
		for _, r := range in.Running {
			id, err := storage.ParseID(r.ID)
			if err == nil && r.Box == Received.String() && in.ReportedAt.Sub(r.Since) >= hangingAfter && len(f.IDs) < storage.MaxPage {
				f.IDs = append(f.IDs, id)
			}
		}
	}
	if len(f.IDs) == 0 {
		return nil, nil
	}
	l, err := o.store.List(ctx, f, storage.Page{Limit: storage.MaxPage, Oldest: true})
	return slices.DeleteFunc(l.Rows, func(row *storage.Row) bool { return !mayBlock(row) || waitsByItself(row) }), err
}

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

// addHangingKeys adds the keys whose messages wait for a long attempt. Only the instances' reports show those.
func (o *Operator) addHangingKeys(ctx context.Context, all *BlockedKeys) error {
	instances, err := o.Instances(ctx)
	if err != nil {
		return err
	}
	heads, err := o.hangingRows(ctx, instances)
	if err != nil {
		return err
	}
	type queue struct{ version, group string }
	byQueue := map[queue][]*storage.Row{}
	for _, head := range heads {
		q := queue{head.Version, head.Group}
		byQueue[q] = append(byQueue[q], head)
	}
	for q, heads := range byQueue {
		from := storage.Page{After: heads[0].Position.Seq}
		for _, head := range heads {
			from.OrderingKeys = append(from.OrderingKeys, wire.UnscopedKey(head.Key))
		}
		byKey, partial, err := o.unfinishedByKey(ctx, Filter{Box: Received, Version: q.version, Group: q.group}, from)
		if err != nil {
			return err
		}
		all.Partial = all.Partial || partial
		siblings := siblingsIn(ofVersion(instances, q.version), q.group)
		for _, head := range heads {
			later := slices.DeleteFunc(slices.Clone(byKey[head.Key]), func(row *storage.Row) bool { return row.Position.Seq <= head.Position.Seq })
			own, others := countBehind(head, later, siblings)
			if own+others == 0 {
				continue
			}
			blocker := o.messageOf(Received, head)
			blocker.Running = true
			all.Keys = append(all.Keys, BlockedKey{Blocker: blocker, Waiting: Amount{own + others, partial}, InSiblings: others > 0, Reason: WaitRunning})
			all.Total++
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
	return slices.DeleteFunc(l.Rows, func(row *storage.Row) bool { return row.Key == "" || waitsByItself(row) }), err
}

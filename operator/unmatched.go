package operator

import (
	"context"
	"slices"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

// refuseUnmatched adds a refusal for each of a group's failed rows without a subscription that may be overtaken.
// Such a row gets its key only after the retry, and then goes behind all stored rows. So every later row with
// a key counts, in any state.
func (o *Operator) refuseUnmatched(ctx context.Context, group Filter, failed []*storage.Row, instances []Instance, refusals map[storage.ID]error) error {
	failed = slices.DeleteFunc(slices.Clone(failed), func(row *storage.Row) bool { return staysUnordered(row, instances) })
	if len(failed) == 0 {
		return nil
	}
	oldest := failed[0].Position.Seq
	for _, row := range failed {
		oldest = min(oldest, row.Position.Seq)
	}
	last, err := o.lastWithKey(ctx, group, oldest)
	if err != nil {
		return err
	}
	for _, row := range failed {
		if row.Position.Seq < last {
			refusals[row.ID] = overtakenBecause("no subscription had taken it, and a later message of its group may have its key")
		}
	}
	return nil
}

// staysUnordered reports whether running subscriptions match a row, and none of them has an order.
func staysUnordered(row *storage.Row, instances []Instance) (matched bool) {
	for _, in := range instances {
		for _, s := range in.Subscriptions {
			if s.Group != row.Group || !transport.Match(s.Topic, row.Topic) {
				continue
			}
			if s.Ordered || s.DefaultOrder {
				return false
			}
			matched = true
		}
	}
	return matched
}

// lastWithKey returns the highest seq at which a row has, or may have had, a key. It returns at most floor if
// no such row follows floor.
func (o *Operator) lastWithKey(ctx context.Context, f Filter, floor int64) (int64, error) {
	p := storage.Page{Limit: storage.MaxPage}
	for range maxOvertakerPages {
		l, err := o.store.List(ctx, f, p)
		if err != nil {
			return 0, err
		}
		if i := slices.IndexFunc(l.Rows, func(row *storage.Row) bool { return row.Key != "" || row.Erased }); i >= 0 {
			return l.Rows[i].Position.Seq, nil
		}
		if p.After = l.Next; p.After <= floor {
			break
		}
	}
	return p.After, nil
}

package operator

import (
	"context"
	"slices"

	"github.com/capbus/gocap/internal/message/wire"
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
		if row.Position.Seq >= last {
			continue
		}
		keyless, err := o.staysKeyless(ctx, row, instances)
		if err != nil {
			return err
		}
		if !keyless {
			refusals[row.ID] = overtakenBecause("no subscription had taken it, and a later message of its group may have its key")
		}
	}
	return nil
}

// staysUnordered reports whether running subscriptions match a row, and none of them has an order.
func staysUnordered(row *storage.Row, instances []Instance) bool {
	return allMatching(row, instances, func(s Subscription) bool { return !s.Ordered && !s.DefaultOrder })
}

// staysKeyless reports whether a row's message has no key, and running subscriptions would give it none.
func (o *Operator) staysKeyless(ctx context.Context, row *storage.Row, instances []Instance) (bool, error) {
	if !allMatching(row, instances, func(s Subscription) bool { return !s.Sequential }) {
		return false, nil
	}
	l, err := o.store.List(ctx, Filter{Box: Received, IDs: []storage.ID{row.ID}}, storage.Page{Limit: 1, Content: true})
	if err != nil || len(l.Rows) == 0 {
		return false, err
	}
	headers, unreadable := wire.DecodeHeaders(l.Rows[0].Headers)
	return unreadable == nil && headers[transport.HeaderKey] == "", nil
}

// allMatching reports whether running subscriptions match a row, and all of them meet a condition.
func allMatching(row *storage.Row, instances []Instance, condition func(Subscription) bool) (matched bool) {
	for _, in := range instances {
		for _, s := range in.Subscriptions {
			if s.Group != row.Group || !transport.Match(s.Topic, row.Topic) {
				continue
			}
			if !condition(s) {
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

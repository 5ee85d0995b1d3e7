package operator

import (
	"cmp"
	"context"
	"slices"

	"github.com/capbus/gocap/storage"
)

// An operator has paused "charge". The rows of its sibling "refund" wait for the earlier rows of their keys in "charge".
// The statistics of "refund" would show a growing backlog without a cause, because it is not paused and nothing fails.
//
// So SubscriptionStats.WaitsFor names the halted siblings behind which a sample of its heads waits. A subscription is
// halted while it is paused or its breaker is open. A line has the heads of one key in all subscriptions; see keyLine.

// haltSample is how many heads of a subscription's keys are examined for SubscriptionStats.WaitsFor.
const haltSample = 20

// subscriptionBacklog is a subscription with the rows that the storage has examined. A search for others would read
// more the larger its backlog is.
type subscriptionBacklog struct {
	*SubscriptionStats

	rows []storage.WaitingRow
}

// oldestHeads reorders the rows.
func (s subscriptionBacklog) oldestHeads() (ids []storage.ID) {
	slices.SortFunc(s.rows, func(a, b storage.WaitingRow) int { return cmp.Compare(a.Seq, b.Seq) })
	for _, row := range s.rows {
		if row.Key != "" && len(ids) < haltSample {
			ids = append(ids, row.ID)
		}
	}
	return ids
}

// addSiblingHalts sets WaitsFor in the subscriptions of a group that have a backlog. It reads nothing unless one of
// them is halted. Its cost grows with their number, and not with the square of it.
func (o *Operator) addSiblingHalts(ctx context.Context, g versionGroup, backlogged []subscriptionBacklog, known *waits) error {
	var halted []string
	for _, s := range backlogged {
		if _, isHalted := known.haltOf(s.SubscriptionID); isHalted {
			halted = append(halted, s.Subscriber)
		}
	}
	if len(halted) == 0 || !known.siblingsIn(g).Any() {
		return nil
	}
	slices.Sort(halted)
	linked := linkedTo(known.siblingsIn(g), halted...)
	for _, s := range backlogged {
		others := slices.DeleteFunc(slices.Clone(halted), func(name string) bool { return name == s.Subscriber })
		if len(others) == 0 || !slices.Contains(linked, s.Subscriber) {
			continue
		}
		if err := o.addHaltsOf(ctx, s, others, known); err != nil {
			return err
		}
	}
	return nil
}

// addHaltsOf reads only the heads of the halted subscriptions. It needs whole lines only for a wait that passes through a third one.
func (o *Operator) addHaltsOf(ctx context.Context, s subscriptionBacklog, halted []string, known *waits) error {
	f := Filter{Box: Received, IDs: s.oldestHeads(), States: []State{Scheduled, Retrying}}
	if len(f.IDs) == 0 {
		return nil
	}
	oldest, err := o.store.List(ctx, f, storage.Page{Limit: haltSample, Oldest: true})
	if err != nil {
		return err
	}
	lines, err := readHeads(ctx, o.store, oldest.Rows, halted)
	if err != nil {
		return err
	}
	mayWaitIndirectly := func(row *storage.Row) bool {
		return slices.ContainsFunc(lines[row.Key], func(head *storage.Row) bool { return bySeq(head, row) < 0 && !known.blocks(head, row) })
	}
	if slices.ContainsFunc(oldest.Rows, mayWaitIndirectly) {
		if lines, err = known.readLines(ctx, o.store, oldest.Rows); err != nil {
			return err
		}
	}
	for _, row := range oldest.Rows {
		for _, r := range o.siblingHalts(known, lines[row.Key], row) {
			if !slices.ContainsFunc(s.WaitsFor, func(other WaitReason) bool { return other.Blocker.Subscriber == r.Blocker.Subscriber }) {
				s.WaitsFor = append(s.WaitsFor, r)
			}
		}
	}
	return nil
}

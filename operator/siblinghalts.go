package operator

import (
	"context"
	"slices"

	"github.com/capbus/gocap/storage"
)

// haltSample is how many of a subscription's oldest messages are examined for SubscriptionStats.WaitsFor.
const haltSample = 20

// addSiblingHalts sets WaitsFor in the subscriptions of a group that have a backlog. It reads nothing unless one of
// them is halted. Its cost grows with their number, and not with the square of it.
func (o *Operator) addSiblingHalts(ctx context.Context, g versionGroup, backlogged []*SubscriptionStats, known *waits) error {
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
		if err := o.addHaltsOf(ctx, s, g, others, known); err != nil {
			return err
		}
	}
	return nil
}

// addHaltsOf reads only the heads of the halted subscriptions. It needs whole lines only for a wait that passes through a third one.
func (o *Operator) addHaltsOf(ctx context.Context, s *SubscriptionStats, g versionGroup, halted []string, known *waits) error {
	f := Filter{Box: Received, Version: g.version, Group: g.group, Subscriber: s.Subscriber, States: []State{Scheduled, Retrying}}
	oldest, err := o.store.List(ctx, f, storage.Page{Limit: haltSample, Oldest: true, Unfinished: true, SkipFinished: true})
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

package operator

import (
	"context"
	"slices"

	"github.com/capbus/gocap/internal/message/sibling"
	"github.com/capbus/gocap/storage"
)

// maxSiblingPages bounds the listing of a group's unfinished rows. No index has a key's rows across subscriptions.
const maxSiblingPages = 20

// addBlockedSiblings adds the keys whose messages wait for one in a sibling, and counts those for the keys that all has already.
func (o *Operator) addBlockedSiblings(ctx context.Context, all *BlockedKeys) error {
	instances, err := o.Instances(ctx)
	hasSiblings := func(in Instance) bool {
		return slices.ContainsFunc(in.Subscriptions, func(s Subscription) bool { return s.HasSiblings })
	}
	if err != nil || !slices.ContainsFunc(instances, hasSiblings) {
		return err
	}
	versions, err := o.store.Versions(ctx, Received, 1)
	if err != nil {
		return err
	}
	for _, v := range versions {
		backlogs, err := o.store.WaitingBySubscription(ctx, v.Version)
		if err != nil {
			return err
		}
		subscribers := map[string][]string{}
		for _, w := range backlogs {
			subscribers[w.Group] = append(subscribers[w.Group], w.Subscriber)
		}
		for group, names := range subscribers {
			siblings := siblingsIn(ofVersion(instances, v.Version), group)
			hasBusySibling := func(name string) bool {
				return slices.ContainsFunc(names, func(other string) bool { return siblings.Are(name, other) })
			}
			if !slices.ContainsFunc(names, hasBusySibling) {
				continue
			}
			if err := o.addBlockedIn(ctx, Filter{Box: Received, Version: v.Version, Group: group}, siblings, all); err != nil {
				return err
			}
		}
	}
	return nil
}

func (o *Operator) addBlockedIn(ctx context.Context, f Filter, siblings *sibling.Programs, all *BlockedKeys) error {
	byKey, partial, err := o.unfinishedByKey(ctx, f, storage.Page{})
	if err != nil {
		return err
	}
	all.Partial = all.Partial || partial
	for key, rows := range byKey {
		if !sibling.Orders(key) {
			continue
		}
		seen := map[string]bool{}
		for i, head := range rows {
			isHead := !seen[head.Subscriber]
			seen[head.Subscriber] = true
			if !isHead || !waitsByItself(head) {
				continue
			}
			own, others := countBehind(head, rows[i+1:], siblings)
			if others == 0 {
				continue
			}
			if own == 0 { // otherwise the storage has counted it
				all.Total++
			}
			blocker := o.messageOf(Received, head)
			if known := slices.IndexFunc(all.Keys, func(k BlockedKey) bool { return k.Blocker.ID == blocker.ID }); known >= 0 {
				all.Keys[known].Waiting = all.Keys[known].Waiting.Plus(Amount{others, partial})
				all.Keys[known].InSiblings = true
				continue
			}
			all.Keys = append(all.Keys, BlockedKey{Blocker: blocker, Waiting: Amount{own + others, partial}, InSiblings: true, Reason: waitKindOf(Received, head)})
			all.keepOldest()
		}
	}
	return nil
}

// waitsByItself reports whether a head blocks its key in the sense of storage.BlockedKey.
func waitsByItself(head *storage.Row) bool { return head.Status == storage.Failed || head.DueIn > 0 }

// unfinishedByKey returns the oldest unfinished rows with a key, each key's in the order of seq. It takes After and OrderingKeys from a page.
func (o *Operator) unfinishedByKey(ctx context.Context, f Filter, from storage.Page) (byKey map[string][]*storage.Row, partial bool, _ error) {
	byKey = map[string][]*storage.Row{}
	f.States = []State{Scheduled, Retrying}
	page := storage.Page{Limit: storage.MaxPage, Oldest: true, Unfinished: true, SkipFinished: true, After: from.After, OrderingKeys: from.OrderingKeys}
	for range maxSiblingPages {
		l, err := o.store.List(ctx, f, page)
		if err != nil {
			return nil, false, err
		}
		for _, row := range l.Rows {
			if row.Key != "" {
				byKey[row.Key] = append(byKey[row.Key], row)
			}
		}
		if l.Next == 0 {
			return byKey, false, nil
		}
		page.After = l.Next
	}
	return byKey, true, nil
}

// countBehind counts the later rows of a key that wait for a head, or for a row that does: those of its own
// subscription, and the others.
func countBehind(head *storage.Row, later []*storage.Row, siblings *sibling.Programs) (own, others int) {
	firstWaiting := []sibling.Row{siblingRow(head)} // of each subscription
	for _, row := range later {
		r := siblingRow(row)
		switch {
		case r.Subscriber == head.Subscriber:
			own++
		case slices.ContainsFunc(firstWaiting, func(first sibling.Row) bool { return first.Subscriber == r.Subscriber }):
			others++
		case slices.ContainsFunc(firstWaiting, func(first sibling.Row) bool { return siblings.Blocks(first, r) }):
			others++
			firstWaiting = append(firstWaiting, r)
		}
	}
	return own, others
}

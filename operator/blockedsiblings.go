package operator

import (
	"context"
	"slices"

	"github.com/capbus/gocap/storage"
)

// maxSiblingPages bounds the listing of a group's unfinished rows. No index has a key's rows across subscriptions.
const maxSiblingPages = 20

// addSiblings adds the rows that wait for one in a sibling.
func (s *blockedSearch) addSiblings(ctx context.Context) error {
	hasSiblings := func(in Instance) bool {
		return slices.ContainsFunc(in.Subscriptions, func(s Subscription) bool { return s.HasSiblings })
	}
	if !slices.ContainsFunc(s.waits.instances, hasSiblings) {
		return nil
	}
	versions, err := s.store.Versions(ctx, Received, 1)
	if err != nil {
		return err
	}
	for _, v := range versions {
		backlogs, err := s.store.WaitingBySubscription(ctx, v.Version)
		if err != nil {
			return err
		}
		subscribers := map[versionGroup][]string{}
		for _, w := range backlogs {
			g := versionGroup{v.Version, w.Group}
			subscribers[g] = append(subscribers[g], w.Subscriber)
		}
		for g, names := range subscribers {
			hasBusySibling := func(name string) bool {
				return slices.ContainsFunc(names, func(other string) bool { return s.waits.siblingsIn(g).Are(name, other) })
			}
			if !slices.ContainsFunc(names, hasBusySibling) {
				continue
			}
			if err := s.addListed(ctx, g, storage.Page{}); err != nil {
				return err
			}
		}
	}
	return nil
}

// addListed examines the oldest unfinished rows of a group. It takes After and OrderingKeys from a page.
func (s *blockedSearch) addListed(ctx context.Context, g versionGroup, from storage.Page) error {
	byKey := map[string][]*storage.Row{}
	f := Filter{Box: Received, Version: g.version, Group: g.group, States: []State{Scheduled, Retrying}}
	page := storage.Page{Limit: storage.MaxPage, Oldest: true, Unfinished: true, SkipFinished: true, After: from.After, OrderingKeys: from.OrderingKeys}
	for pages := 0; pages == 0 || page.After != 0; pages++ {
		if pages == maxSiblingPages {
			s.partial = true
			break
		}
		l, err := s.store.List(ctx, f, page)
		if err != nil {
			return err
		}
		for _, row := range l.Rows {
			if mayBlock(row) {
				byKey[row.Key] = append(byKey[row.Key], row)
			}
		}
		page.After = l.Next
	}
	for _, rows := range byKey {
		s.addKey(rows)
	}
	return nil
}

// addKey takes the unfinished rows of one key in a group, in the order of seq.
func (s *blockedSearch) addKey(rows []*storage.Row) {
	found := blockedKey{waiting: map[keyQueue]int{}}
	var line keyLine
	isBehind := map[storage.ID]bool{}
	for _, row := range rows {
		for _, head := range s.waits.ahead(line, row) {
			if _, blocking := s.reasonOf(head); blocking && !isBehind[head.ID] {
				found.addBlocker(head)
				found.inSiblings = found.inSiblings || head.Subscriber != row.Subscriber
				isBehind[row.ID] = true
			}
		}
		if isBehind[row.ID] {
			found.waiting[keyQueueOf(row)]++
		}
		line = line.with(row)
	}
	// The backlog of a paused subscription alone is no blocked key: none of its messages would run, with any key.
	hangs := slices.ContainsFunc(found.blockers, func(head *storage.Row) bool { return s.hanging[head.ID] })
	if found.inSiblings || hangs {
		s.key(rows[0].Key).merge(&found)
	}
}

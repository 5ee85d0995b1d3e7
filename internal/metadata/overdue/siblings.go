package overdue

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/capbus/gocap/internal/message/sibling"
	"github.com/capbus/gocap/storage"
)

// noticeable is the lateness from which rows are checked for a sibling. A busy subscription always has some due rows.
const noticeable = time.Second

// BySubscription is storage.Inspector.WaitingBySubscription without the rows that wait for a sibling.
func BySubscription(ctx context.Context, store storage.Storage, version string) ([]storage.SubscriptionWaiting, error) {
	all, err := store.WaitingBySubscription(ctx, version)
	in := newInbox(ctx, store, version)
	for i, w := range all {
		all[i] = in.withoutBlocked(ctx, w, all)
	}
	return all, err
}

// withoutBlocked describes a subscription by its rows that wait for no sibling. Of a long backlog it examines both
// ends, because the oldest rows may all be blocked. After an error, it returns w.
func (in *inbox) withoutBlocked(ctx context.Context, w storage.SubscriptionWaiting, all []storage.SubscriptionWaiting) storage.SubscriptionWaiting {
	if w.Overdue < noticeable {
		return w
	}
	siblings := slices.DeleteFunc(in.siblingsIn(w.Group).Of(w.Subscriber), func(name string) bool {
		return !slices.ContainsFunc(all, func(other storage.SubscriptionWaiting) bool {
			return other.Group == w.Group && other.Subscriber == name
		})
	})
	if len(siblings) == 0 {
		return w
	}
	free := storage.SubscriptionWaiting{Group: w.Group, Subscriber: w.Subscriber}
	f := storage.Filter{Box: storage.Inbox, Version: in.version, Group: w.Group, Subscriber: w.Subscriber, States: []storage.State{storage.StateScheduled, storage.StateRetrying}}
	for _, oldest := range []bool{true, false} {
		page := storage.Page{Limit: storage.MaxPage, Oldest: oldest, Unfinished: true, SkipFinished: true}
		for range maxPages {
			l, err := in.store.List(ctx, f, page)
			if err != nil {
				return w
			}
			rows, err := in.unblocked(ctx, l.Rows, siblings)
			if err != nil {
				return w
			}
			for _, r := range rows {
				if -r.DueIn > free.Overdue {
					free.Overdue = -r.DueIn
					free.Age = r.Age
				}
			}
			switch {
			case free.Overdue >= w.Overdue:
				return w
			case l.Next == 0:
				return free
			}
			page.After = l.Next
		}
	}
	return free
}

// unblocked returns those rows of one subscription that wait for no earlier row of their key, there or in a sibling.
func (in *inbox) unblocked(ctx context.Context, rows []*storage.Row, siblings []string) ([]*storage.Row, error) {
	keys := map[string]bool{}
	for _, r := range rows {
		if r.Key != "" {
			keys[r.Key] = true
		}
	}
	if len(keys) == 0 {
		return rows, nil
	}
	group := rows[0].Group
	subscribers := slices.Concat(siblings, []string{rows[0].Subscriber})
	slices.Sort(subscribers)
	found, err := in.store.KeyHeads(ctx, storage.KeyHeadQuery{Version: in.version, Group: group, Subscribers: subscribers, Keys: slices.Collect(maps.Keys(keys))})
	heads := keyHeads{}
	for _, h := range found {
		heads[h.Key] = append(heads[h.Key], sibling.Row(h))
	}
	return slices.DeleteFunc(rows, func(r *storage.Row) bool { return heads.block(r, in.siblingsIn(group)) }), err
}

// keyHeads has the first unfinished rows of some keys in the subscriptions of a group, by key.
type keyHeads map[string][]sibling.Row

func siblingRow(r *storage.Row) sibling.Row {
	return sibling.Row{Subscriber: r.Subscriber, Key: r.Key, ID: r.ID, Seq: r.Position.Seq}
}

// add takes unfinished rows in the order of seq.
func (h keyHeads) add(r *storage.Row) {
	hasHead := slices.ContainsFunc(h[r.Key], func(head sibling.Row) bool { return head.Subscriber == r.Subscriber })
	if r.Key != "" && !hasHead {
		h[r.Key] = append(h[r.Key], siblingRow(r))
	}
}

// block reports whether a row waits for one of the heads.
func (h keyHeads) block(r *storage.Row, siblings *sibling.Programs) bool {
	row := siblingRow(r)
	return slices.ContainsFunc(h[r.Key], func(head sibling.Row) bool {
		return head.Subscriber == row.Subscriber && head.Seq < row.Seq || siblings.Blocks(head, row)
	})
}

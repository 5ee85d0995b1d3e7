package overdue

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/capbus/gocap/internal/message/sibling"
	"github.com/capbus/gocap/storage"
)

const (
	// noticeable is the lateness from which rows are checked for a sibling. A busy subscription always has some due rows.
	noticeable = time.Second
	// maxLookups bounds the pairs of a key and a subscription that are looked up for one group.
	maxLookups = 10_000
	// newestRows is how many of the newest rows are examined too if a subscription has many keys.
	newestRows = 200
)

// BySubscription returns how long the due rows of each subscription have waited. It leaves out the rows that wait for a
// sibling, which are not late.
func BySubscription(ctx context.Context, store storage.Storage, version string) ([]storage.SubscriptionWaiting, error) {
	return newInbox(ctx, store, version).bySubscription(ctx, nil)
}

// bySubscription omits the subscriptions in leftOut from its result. Their rows still block others.
func (in *inbox) bySubscription(ctx context.Context, leftOut []Subscription) ([]storage.SubscriptionWaiting, error) {
	all, err := in.store.WaitingBySubscription(ctx, in.version)
	isLeftOut := func(w storage.SubscriptionWaiting) bool {
		return slices.Contains(leftOut, Subscription{w.Group, w.Subscriber})
	}
	groups := map[string]*groupRows{}
	for i := range all {
		w := &all[i]
		if groups[w.Group] == nil {
			groups[w.Group] = &groupRows{name: w.Group, heads: keyHeads{}, late: map[string]*storage.SubscriptionWaiting{}}
		}
		groups[w.Group].add(w)
		if w.Overdue >= noticeable && !isLeftOut(*w) && len(in.siblingsIn(w.Group).Of(w.Subscriber)) > 0 {
			groups[w.Group].late[w.Subscriber] = w
		}
	}
	for _, g := range groups {
		in.correct(ctx, g)
	}
	return slices.DeleteFunc(all, isLeftOut), err
}

// groupRows has the examined rows of a group.
type groupRows struct {
	name    string
	heads   keyHeads
	waiting []string                                // the subscriptions with unfinished rows
	crowded []string                                // those that may have heads which were not examined
	late    map[string]*storage.SubscriptionWaiting // those to correct, by name
}

func (g *groupRows) add(w *storage.SubscriptionWaiting) {
	keys := 0
	for _, r := range w.Rows {
		if r.Key != "" {
			g.heads[r.Key] = append(g.heads[r.Key], sibling.Row(r.KeyHead))
			keys++
		}
	}
	g.waiting = append(g.waiting, w.Subscriber)
	if keys >= storage.ExaminedKeys {
		g.crowded = append(g.crowded, w.Subscriber)
	}
}

// correct describes each late subscription by its rows that wait for no sibling. It reads nothing if all heads of
// the group have been examined. After an error, it changes nothing.
func (in *inbox) correct(ctx context.Context, g *groupRows) {
	siblings := in.siblingsIn(g.name)
	isBlocked := func(r storage.WaitingRow) bool { return g.heads.block(sibling.Row(r.KeyHead), siblings) }
	var rows []storage.WaitingRow
	for name, w := range g.late {
		if slices.ContainsFunc(g.waiting, func(other string) bool { return siblings.Are(name, other) }) {
			rows = append(rows, w.Rows...)
		} else {
			delete(g.late, name)
		}
	}
	rows = slices.DeleteFunc(rows, isBlocked)
	if len(g.crowded) > 0 && len(g.late) > 0 {
		var err error
		if rows, err = in.examineCrowded(ctx, g, rows); err != nil {
			return
		}
	}
	for _, w := range g.late {
		w.Overdue = 0
		w.Age = 0
	}
	for _, r := range slices.DeleteFunc(rows, isBlocked) {
		if w := g.late[r.Subscriber]; r.Overdue > w.Overdue {
			w.Overdue = r.Overdue
			w.Age = r.Age
		}
	}
}

// examineCrowded adds the group's newest rows, because the examined keys may all be blocked. It looks their keys up
// in the crowded subscriptions, and returns the rows whose heads are then known.
func (in *inbox) examineCrowded(ctx context.Context, g *groupRows, rows []storage.WaitingRow) ([]storage.WaitingRow, error) {
	newest, err := in.newest()
	if err != nil {
		return nil, err
	}
	for _, r := range newest.Rows {
		if !r.Final && r.Version == in.version && r.Group == g.name && g.late[r.Subscriber] != nil {
			rows = append(rows, storage.WaitingRow{KeyHead: storage.KeyHead(siblingRow(r)), Overdue: max(0, -r.DueIn), Age: r.Age})
		}
	}
	keys := map[string]bool{}
	q := storage.KeyHeadQuery{Version: in.version, Group: g.name, Subscribers: slices.Sorted(slices.Values(g.crowded))}
	for _, r := range inTurns(rows) {
		if r.Key != "" && r.Overdue > 0 && !keys[r.Key] && len(keys)*len(g.crowded) < maxLookups {
			keys[r.Key] = true
			q.Keys = append(q.Keys, r.Key)
		}
	}
	found, err := in.store.KeyHeads(ctx, q)
	for _, h := range found {
		g.heads[h.Key] = append(g.heads[h.Key], sibling.Row(h))
	}
	return slices.DeleteFunc(rows, func(r storage.WaitingRow) bool { return r.Key != "" && !keys[r.Key] }), err
}

// inTurns returns the most overdue row of each subscription, then the second of each, and so on. It reorders rows.
func inTurns(rows []storage.WaitingRow) []storage.WaitingRow {
	slices.SortFunc(rows, func(a, b storage.WaitingRow) int { return cmp.Compare(b.Overdue, a.Overdue) })
	var turns [][]storage.WaitingRow
	taken := map[string]int{}
	for _, r := range rows {
		turn := taken[r.Subscriber]
		taken[r.Subscriber]++
		if turn == len(turns) {
			turns = append(turns, nil)
		}
		turns[turn] = append(turns[turn], r)
	}
	return slices.Concat(turns...)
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
func (h keyHeads) block(row sibling.Row, siblings *sibling.Programs) bool {
	return slices.ContainsFunc(h[row.Key], func(head sibling.Row) bool {
		return head.Subscriber == row.Subscriber && head.Seq < row.Seq || siblings.Blocks(head, row)
	})
}

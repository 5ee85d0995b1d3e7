package operator

import (
	"context"
	"maps"
	"slices"

	"github.com/capbus/gocap/internal/message/sibling"
	"github.com/capbus/gocap/storage"
)

// This file says what an unfinished row waits for, for every report and every change. A row has waits of its own, such
// as its due time, a pause or an open breaker. It also waits for the earlier rows of its key in its subscription and in
// the siblings, and so for whatever those wait for.

// mayBlock reports whether other rows can wait for a row, now or after its retry. They all have a higher seq. No
// stored field shows whether they do: a due row blocks its key just as well while its subscription is paused.
func mayBlock(row *storage.Row) bool { return row.Key != "" }

// waits has what decides the waits of rows, apart from the rows themselves.
type waits struct {
	instances []Instance
	pauses    map[SubscriptionID]Pause // that of a group has no Subscriber
	siblings  map[versionGroup]*sibling.Programs
	halts     map[SubscriptionID]WaitReason // the results of haltOf
}

type versionGroup struct{ version, group string }

func versionGroupOf(row *storage.Row) versionGroup { return versionGroup{row.Version, row.Group} }

func subscriptionOf(row *storage.Row) SubscriptionID {
	return SubscriptionID{row.Group, row.Subscriber}
}

func (o *Operator) readWaits(ctx context.Context) (*waits, error) {
	instances, err := o.Instances(ctx)
	if err != nil {
		return nil, err
	}
	w := newWaits(instances)
	groups, err := o.Pauses(ctx)
	if err != nil {
		return nil, err
	}
	for _, p := range groups {
		w.pauses[SubscriptionID{Group: p.Group}] = p
	}
	subscriptions, err := o.SubscriptionPauses(ctx)
	for _, p := range subscriptions {
		w.pauses[p.ID()] = p.Pause
	}
	return w, err
}

// newWaits knows no pause.
func newWaits(instances []Instance) *waits {
	return &waits{
		instances: instances, pauses: map[SubscriptionID]Pause{},
		siblings: map[versionGroup]*sibling.Programs{}, halts: map[SubscriptionID]WaitReason{},
	}
}

// waitsOf takes them from a result of Stats.
func waitsOf(stats Stats) *waits {
	w := newWaits(stats.Instances)
	for _, g := range stats.Groups {
		if g.Pause != nil {
			w.pauses[SubscriptionID{Group: g.Name}] = *g.Pause
		}
	}
	for _, p := range stats.SubscriptionPauses {
		w.pauses[p.ID()] = p.Pause
	}
	return w
}

func (w *waits) siblingsIn(g versionGroup) *sibling.Programs {
	if w.siblings[g] == nil {
		w.siblings[g] = siblingsIn(ofVersion(w.instances, g.version), g.group)
	}
	return w.siblings[g]
}

// waitKindOf returns why an unfinished row is not due, or was not.
func waitKindOf(box Box, row *storage.Row) WaitKind {
	switch {
	case row.Held():
		return WaitHeld
	case row.State() == Retrying:
		return WaitRetry
	case box == Published && row.State() == Scheduled: // only transport.ErrBusy postpones such a row
		return WaitBrokerBusy
	}
	return WaitDelay
}

// waitsByItself reports whether a head blocks its key in the sense of storage.BlockedKey.
func waitsByItself(head *storage.Row) bool { return head.Status == storage.Failed || head.DueIn > 0 }

// pausesOf returns the pauses that an operator has set for a subscription: that of its group, and then its own.
func (w *waits) pausesOf(id SubscriptionID) (reasons []WaitReason) {
	if p, paused := w.pauses[SubscriptionID{Group: id.Group}]; paused {
		reasons = append(reasons, WaitReason{Kind: WaitGroupPaused, Pause: &p})
	}
	if p, paused := w.pauses[id]; paused && id.Subscriber != "" {
		reasons = append(reasons, WaitReason{Kind: WaitSubscriptionPaused, Pause: &p})
	}
	return reasons
}

// stopsOf returns what keeps some instances from processing the rows of a subscription, each kind once. It returns
// nothing if one of them can. The subscription of the outbox is zero.
func (w *waits) stopsOf(id SubscriptionID, instances []Instance) (stops []WaitReason) {
	for _, in := range instances {
		var r WaitReason
		switch state, _ := in.State(id); {
		case id == SubscriptionID{} && !in.BrokerDown.IsZero():
			r = WaitReason{Kind: WaitBrokerDown, Since: in.BrokerDown, Error: in.BrokerError}
		case !state.BreakerOpen.IsZero():
			r = WaitReason{Kind: WaitBreaker, Since: state.BreakerOpen, Error: state.BreakerError}
		case in.HasPaused(id) && len(w.pausesOf(id)) == 0:
			r = WaitReason{Kind: WaitInstancePaused}
		default:
			return nil
		}
		r.Report = reportOf(in)
		if !slices.ContainsFunc(stops, func(other WaitReason) bool { return other.Kind == r.Kind }) {
			stops = append(stops, r)
		}
	}
	return stops
}

// haltOf returns the pause or the open breaker that stops one subscription while its siblings go on.
func (w *waits) haltOf(id SubscriptionID) (_ WaitReason, halted bool) {
	halt, known := w.halts[id]
	if !known {
		having := slices.DeleteFunc(WithoutSilent(w.instances), func(in Instance) bool { return !in.Has(id) })
		reasons := slices.Concat(w.pausesOf(id), w.stopsOf(id, having))
		if i := slices.IndexFunc(reasons, func(r WaitReason) bool { return r.Kind == WaitSubscriptionPaused || r.Kind == WaitBreaker }); i >= 0 {
			halt = reasons[i]
		}
		w.halts[id] = halt
	}
	return halt, halt.Kind != ""
}

// blocks reports whether an unfinished row makes another one of its key and group wait.
func (w *waits) blocks(first, later *storage.Row) bool {
	if first.Subscriber == later.Subscriber {
		return first.Position.Seq < later.Position.Seq
	}
	return w.siblingsIn(versionGroupOf(later)).Blocks(siblingRow(first), siblingRow(later))
}

// keyLine has the first unfinished row of one stored key in each subscription of a group and version, in the order of
// seq. Those are the rows that a poll compares.
type keyLine []*storage.Row

// with takes an unfinished row of the key.
func (l keyLine) with(row *storage.Row) keyLine {
	if head := l.headIn(row.Subscriber); head != nil && head.Position.Seq <= row.Position.Seq {
		return l
	}
	l = slices.DeleteFunc(l, func(head *storage.Row) bool { return head.Subscriber == row.Subscriber })
	l = append(l, row)
	slices.SortFunc(l, bySeq)
	return l
}

func (l keyLine) headIn(subscriber string) *storage.Row {
	if i := slices.IndexFunc(l, func(head *storage.Row) bool { return head.Subscriber == subscriber }); i >= 0 {
		return l[i]
	}
	return nil
}

// ahead returns the heads for which a row waits, directly or through another head, the earliest first.
func (w *waits) ahead(l keyLine, row *storage.Row) []*storage.Row {
	waiting := []*storage.Row{row}
	for _, head := range slices.Backward(l) {
		if slices.ContainsFunc(waiting, func(later *storage.Row) bool { return w.blocks(head, later) }) {
			waiting = append(waiting, head)
		}
	}
	slices.Reverse(waiting)
	return waiting[:len(waiting)-1]
}

// siblingHalts returns the pauses and breakers of other subscriptions for which a row waits, each with its Blocker.
func (o *Operator) siblingHalts(w *waits, l keyLine, row *storage.Row) (reasons []WaitReason) {
	for _, head := range w.ahead(l, row) {
		r, halted := w.haltOf(subscriptionOf(head))
		if !halted || head.Subscriber == row.Subscriber {
			continue
		}
		if r.Kind == WaitBreaker {
			r.Kind = WaitSiblingBreaker
		} else {
			r.Kind = WaitSiblingPaused
		}
		r.Blocker = o.messageOf(Received, head)
		reasons = append(reasons, r)
	}
	return reasons
}

// readLines returns the lines of some unfinished inbox rows of one group and version, by key. They have the subscriptions
// for which those rows can wait.
func (w *waits) readLines(ctx context.Context, store storage.Storage, rows []*storage.Row) (map[string]keyLine, error) {
	if len(rows) == 0 {
		return nil, nil
	}
	subscribers := make([]string, len(rows))
	for i, row := range rows {
		subscribers[i] = row.Subscriber
	}
	return readHeads(ctx, store, rows, linkedTo(w.siblingsIn(versionGroupOf(rows[0])), subscribers...))
}

// readHeads returns, for each key of some rows of one group, its first unfinished row in each of the subscribers, which are
// sorted.
func readHeads(ctx context.Context, store storage.Storage, rows []*storage.Row, subscribers []string) (map[string]keyLine, error) {
	keys := map[string]bool{}
	for _, row := range rows {
		if row.Key != "" {
			keys[row.Key] = true
		}
	}
	lines := map[string]keyLine{}
	if len(keys) == 0 {
		return lines, nil
	}
	q := storage.KeyHeadQuery{Version: rows[0].Version, Group: rows[0].Group, Subscribers: subscribers, Keys: slices.Collect(maps.Keys(keys))}
	heads, err := store.KeyHeads(ctx, q)
	if err != nil {
		return nil, err
	}
	for part := range slices.Chunk(heads, storage.MaxPage) {
		f := Filter{Box: Received}
		for _, h := range part {
			f.IDs = append(f.IDs, h.ID)
		}
		l, err := store.List(ctx, f, storage.Page{Limit: storage.MaxPage})
		if err != nil {
			return nil, err
		}
		for _, head := range l.Rows {
			if !head.Final { // it may have finished since it was found
				lines[head.Key] = lines[head.Key].with(head)
			}
		}
	}
	return lines, nil
}

// linkedTo returns some subscriptions with their siblings, the siblings of those, and so on, sorted. A wait passes along
// such a chain: two handlers of one topic are no siblings, but both wait for a third, which waits for either.
func linkedTo(siblings *sibling.Programs, names ...string) []string {
	found := map[string]bool{}
	for pending := slices.Clone(names); len(pending) > 0; pending = pending[1:] {
		if name := pending[0]; !found[name] {
			found[name] = true
			pending = append(pending, siblings.Of(name)...)
		}
	}
	return slices.Sorted(maps.Keys(found))
}

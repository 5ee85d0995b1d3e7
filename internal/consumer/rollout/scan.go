package rollout

import (
	"context"
	"errors"
	"iter"
	"slices"
	"time"

	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/internal/metadata/groupdef"
	"github.com/capbus/gocap/internal/util/backoff"
	"github.com/capbus/gocap/internal/util/notify"
	"github.com/capbus/gocap/storage"
)

// A release moves the handler "deposit" into the shared order "accounts". The inbox then has these rows of account 7:
//
//	seq 10, subscriber "deposit"   a deposit, which waits for its retry
//	seq 11, subscriber "accounts"  a withdrawal
//
// No new instance polls "deposit", so row 10 would stay there, and the withdrawal would overtake it.
//
// Row 10 is a stray: the definition assigns its handler to another subscription. The definition lists that handler as
// arriving in "accounts", where no row with a key starts meanwhile. A scan moves the strays, which keep their seq. The arrival
// ends when a scan finds none left, and has begun so late that no insert can still follow the former definition.

const (
	// settleTime is how long after a change of the definition an insert can still follow the former one.
	settleTime = groupdef.MaxAge + engine.StatementTimeout
	// idleIntervals is how many AdoptIntervals pass between two scans while no handler arrives.
	idleIntervals = 12
	// scanPerRest is how many times longer a scan may take than the rest after it.
	scanPerRest = 8
)

// Wake checks the inbox now for rows that can move.
func (ro *Rollout) Wake() { notify.Signal(ro.wake) }

// moveLoop moves rows to their assigned subscriptions until ctx ends.
func (ro *Rollout) moveLoop(ctx context.Context) {
	for {
		lease, err := ro.cfg.Renewer.Wait(ctx)
		if err != nil {
			return
		}
		begun := time.Now()
		wait, err := ro.moveAll(ctx)
		if ctx.Err() != nil {
			return
		}
		stage := ro.cfg.Renewer.Stage("checking for changed subscriptions in")
		stage.Record(err, unservedWait)
		if !lease.Over() {
			stage.Warn(ctx, err)
		}
		if err != nil {
			wait = 0
		}
		rest := max(unservedWait, time.Since(begun)/scanPerRest) // Wake may be called for every commit
		backoff.Sleep(ctx, rest)
		select {
		case <-time.After(wait - rest):
		case <-ro.wake:
		case <-ctx.Done():
			return
		}
	}
}

var errNoLease = errors.New("a version in AlsoVersions has no lease")

// moveAll scans each group, ends the arrivals that are complete, and returns the wait until the next call.
func (ro *Rollout) moveAll(ctx context.Context) (wait time.Duration, _ error) {
	if err := ro.readDefinitions(ctx); err != nil {
		return 0, err
	}
	begun := time.Now()
	scanned := map[*Group]*definition{}
	for _, g := range ro.groups {
		scanned[g] = g.defined()
	}
	incomplete := map[*Group]bool{}
	for _, renewer := range ro.renewers() {
		if err := ro.moveInVersion(ctx, renewer.Current(), scanned, incomplete); err != nil {
			return 0, err
		}
	}
	wait = idleIntervals * ro.cfg.AdoptInterval
	for g, d := range scanned {
		settled := d.since.Add(settleTime)
		var err error
		switch {
		case d.HasArrivals() && begun.Before(settled):
			wait = min(wait, time.Until(settled))
		case d.HasArrivals() && incomplete[g]:
			wait = 0
		case d.HasArrivals():
			err = g.endArrivals(ctx, d.Revision)
		case incomplete[g]:
			wait = min(wait, ro.cfg.AdoptInterval)
		}
		if err != nil {
			return 0, err
		}
	}
	return wait, nil
}

// moveInVersion adds to incomplete the groups in which a row has yet to move.
func (ro *Rollout) moveInVersion(ctx context.Context, lease *engine.Lease, scanned map[*Group]*definition, incomplete map[*Group]bool) error {
	if lease == nil {
		return errNoLease
	}
	bounded, cancel := context.WithTimeout(ctx, engine.StatementTimeout)
	defer cancel()
	waiting, err := ro.cfg.Storage.WaitingBySubscription(bounded, lease.Version())
	if err != nil {
		return err
	}
	for g, d := range scanned {
		complete, err := g.finishCopying(ctx, lease, d)
		for _, w := range waiting {
			if err == nil && w.Group == g.name && g.mayHaveStrays(d, w) {
				var moved bool
				moved, err = g.moveFrom(ctx, lease, w.Subscriber)
				complete = complete && moved
			}
		}
		if err = errors.Join(err, g.findFormerRows(ctx)); err != nil {
			return err
		}
		incomplete[g] = incomplete[g] || !complete
	}
	return nil
}

// mayHaveStrays reports whether a scan has to list the rows of a subscriber. A subscription with an instance
// passes on its own as they become due, which is soon enough unless another one waits for them.
func (g *Group) mayHaveStrays(d *definition, w storage.SubscriptionWaiting) bool {
	for i := range d.Subscriptions {
		s := &d.Subscriptions[i]
		arrivesFromThere := func(h groupdef.Handler) bool {
			return slices.Contains(s.Arriving, h.Name) && slices.Contains(d.NamesOf(s, h), w.Subscriber)
		}
		if s.Name != w.Subscriber && slices.ContainsFunc(s.Handlers, arrivesFromThere) {
			return true
		}
	}
	switch {
	case w.Subscriber == "" || g.ro.queues[queueKey{g.name, w.Subscriber}] != nil:
		return false
	case groupdef.IsSetAside(w.Subscriber):
		return w.Overdue > 0
	case d.Subscription(w.Subscriber) == nil:
		return true
	}
	hasLostHandler := slices.ContainsFunc(d.Former, func(f groupdef.Former) bool {
		return f.Subscriber == w.Subscriber && (d.IsElsewhere(f.Subscriber, f.Handler) || d.Subscription(f.Subscriber).Relays)
	})
	return hasLostHandler && slices.Contains(g.ro.Absent(), storage.SubscriptionName{Group: g.name, Subscriber: w.Subscriber})
}

// moveFrom moves the rows of one subscriber, and reports whether none is left that has to move.
func (g *Group) moveFrom(ctx context.Context, lease *engine.Lease, subscriber string) (complete bool, _ error) {
	complete = true
	for rows, err := range g.unfinished(ctx, lease, subscriber) {
		if err != nil {
			return false, err
		}
		var strays []*storage.Row
		for _, row := range rows {
			to, isAssigned := g.assignmentOf(row.Record)
			isOverdue := groupdef.IsSetAside(subscriber) && row.DueIn <= 0
			isImported := len(g.importTargets(row.Record)) > 0
			switch {
			case isAssigned && to.Name != subscriber:
				strays = append(strays, row)
			case isAssigned || !isOverdue && !isImported:
			case row.DueIn > 0 || g.host.Paused() || g.host.Full():
				complete = complete && g.defined().HasArrivals() // an arrival does not wait for such a row
			default:
				recs, err := g.ro.acquire(ctx, lease, row)
				if err != nil {
					return false, err
				}
				g.ro.admitOrMove(ctx, lease, recs)
			}
		}
		moved, err := g.moveListed(ctx, lease, strays)
		if err != nil {
			return false, err
		}
		complete = complete && moved
		if onlyEnds := groupdef.IsSetAside(subscriber) && !g.defined().HasArrivals(); onlyEnds && len(rows) > 0 && rows[len(rows)-1].DueIn > 0 {
			break // the later ones are not due either
		}
	}
	return complete, nil
}

// moveListed reports whether all rows have moved. It reads them whole, because their new keys come from their headers.
func (g *Group) moveListed(ctx context.Context, lease *engine.Lease, rows []*storage.Row) (all bool, _ error) {
	all = true
	for len(rows) > 0 {
		n := 1
		for bytes := rows[0].Bytes; n < len(rows) && bytes < int64(g.ro.cfg.MaxBytes); n++ {
			bytes += rows[n].Bytes
		}
		recs, err := g.ro.acquire(ctx, lease, rows[:n]...)
		moved := false
		if len(recs) > 0 {
			moved, err = g.moveToAssigned(ctx, lease, recs...)
		}
		for _, rec := range recs {
			g.ro.cfg.Executor.InFlight.Leave(rec.ID)
		}
		if err != nil {
			return false, err
		}
		all = all && moved && len(recs) == n
		rows = rows[n:]
	}
	return all, nil
}

// unfinished yields pages with the unfinished rows of a subscriber, or of all for "", the oldest first.
func (g *Group) unfinished(ctx context.Context, lease *engine.Lease, subscriber string) iter.Seq2[[]*storage.Row, error] {
	filter := storage.Filter{
		Box: storage.Inbox, Version: lease.Version(), Group: g.name, Subscriber: subscriber, Unfinished: true,
		States: []storage.State{storage.StateScheduled, storage.StateRetrying, storage.StateFailed},
	}
	page := storage.Page{Limit: storage.MaxPage, Oldest: true, Unfinished: true, SkipFinished: true}
	return func(yield func([]*storage.Row, error) bool) {
		for more := true; more; more = page.After != 0 {
			bounded, cancel := context.WithTimeout(ctx, engine.StatementTimeout)
			l, err := g.ro.cfg.Storage.List(bounded, filter, page)
			cancel()
			if !yield(l.Rows, err) {
				return
			}
			page.After = l.Next
		}
	}
}

// endArrivals records that a scan has found no row left to move, unless the definition has changed since.
func (g *Group) endArrivals(ctx context.Context, revision int64) error {
	return g.changeDefinition(ctx, func(stored *groupdef.Group) {
		for i := range stored.Subscriptions {
			if stored.Revision == revision {
				stored.Subscriptions[i].Arriving = nil
			}
		}
	})
}

func (g *Group) changeDefinition(ctx context.Context, change func(*groupdef.Group)) error {
	ctx, cancel := context.WithTimeout(ctx, engine.StatementTimeout)
	defer cancel()
	_, err := groupdef.Update(ctx, g.ro.cfg.Storage, g.ro.cfg.Version, g.name, func(stored *groupdef.Group) error {
		change(stored)
		return nil
	})
	if err == nil {
		_, err = g.ro.cfg.Definitions.Read(ctx)
	}
	return err
}

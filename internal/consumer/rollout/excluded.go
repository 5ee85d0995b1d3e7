package rollout

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/internal/metadata/groupdef"
	"github.com/capbus/gocap/storage"
)

// The subscription "audit" takes order.placed in the old release, and order.* in the new one. During the rollout, a new
// instance stores an order.cancelled for "audit", and an old instance's poll takes that row. Its handler would decode the
// cancellation as a placed order.
//
// So an instance runs no row whose topic its own subscription lacks. While another instance has that topic, it makes the row
// unowned again, and due a little later. Once none has it, the row leaves the subscription, so that it no longer blocks its key.

// maxOfferWait bounds the time between two offers of a row to other instances.
const maxOfferWait = 15 * time.Second

// PassOn takes a row in flight that this instance's subscription of that name may not run. While the row belongs
// in that subscription, it offers it to the other instances.
func (g *Group) PassOn(ctx context.Context, r *engine.Row) {
	bounded, cancel := context.WithTimeout(ctx, engine.StatementTimeout)
	defer cancel()
	_, err := g.ro.cfg.Definitions.Read(bounded) // the row may be newer than the last read
	if err == nil && !g.defined().Subscription(r.Subscriber).Overlaps(r.Topic) && g.clearAway(bounded, r) {
		return
	}
	wait := min(r.Age/2, maxOfferWait)
	if r.Key != "" { // only the head of each key is offered, and the rest of the key waits for it
		wait = 0
	}
	wait += unservedWait/10 + rand.N(unservedWait)                                                 //nolint:gosec // so that this instance's poll is not always the first to find the row
	_, _ = r.Lease.Settle(bounded, storage.Outcome{ID: r.ID, Kind: storage.Postpone, After: wait}) // after an error, it is offered at once
	g.host.Share(ctx, r.Lease, []storage.ID{r.ID})
	g.ro.cfg.Executor.Release(r)
}

// clearAway frees the key of a row whose topic has left its subscription. It reports false if the row is still there.
func (g *Group) clearAway(ctx context.Context, r *engine.Row) bool {
	var cleared bool
	switch _, isAssigned := g.assignmentOf(r.Record); {
	case isAssigned:
		cleared, _ = g.moveToAssigned(ctx, r.Lease, r.Record)
	case r.Key != "" && g.ro.routeOf(r.Record).SharesOrder(): // if its handler returns, later messages will have overtaken it
		g.ro.EndUnserved(r) //nolint:contextcheck // it logs with the context of the row's lease
		return true
	default:
		cleared = g.setAside(ctx, r) == nil
	}
	if cleared {
		g.ro.cfg.Executor.Done(r)
	}
	return cleared
}

// setAside lets a row wait for UnhandledAfter under another subscriber. It is postponed, because a row that is due
// looks like a stall.
func (g *Group) setAside(ctx context.Context, r *engine.Row) error {
	if _, err := r.Lease.Settle(ctx, storage.Outcome{ID: r.ID, Kind: storage.Postpone, After: g.ro.cfg.UnhandledAfter}); err != nil {
		return err
	}
	return r.Lease.Relabel(ctx, storage.Label{ID: r.ID, Subscriber: groupdef.SetAsideName(r.Subscriber), Key: r.Key})
}

// wasNotMissed reports whether a row was only stored in case its subscription regained the topic, and another
// subscription has had its message. After a deliberate change of topics, such rows must not end as failed.
func (g *Group) wasNotMissed(ctx context.Context, rec *storage.Record) bool {
	d := g.defined()
	if lostAt, lost := d.lostAt(rec); !lost || rec.Age > time.Since(lostAt) {
		return false
	}
	var others []*storage.Record
	for _, s := range d.Subscriptions {
		if s.Overlaps(rec.Topic) {
			others = append(others, underName(s.Name, rec))
		}
	}
	stored, _ := g.identity.InVersions(ctx, []string{rec.Version}, others) // it fails only when ctx has ended
	return stored[rec.ID]
}

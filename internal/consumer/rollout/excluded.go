package rollout

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/storage"
)

// Instances can give one subscription different topics, so a row with its name may not be for this instance's handler.

// maxOfferWait bounds the time between two offers of a row to other instances.
const maxOfferWait = 15 * time.Second

// PassOn takes a row in flight whose topic this instance's subscription of that name lacks, or that MustFollow. While
// the row belongs in that subscription, it offers it to the other instances.
func (g *Group) PassOn(ctx context.Context, r *engine.Row) {
	bounded, cancel := context.WithTimeout(ctx, engine.StatementTimeout)
	defer cancel()
	_, err := g.ro.cfg.Definitions.Read(bounded) // the row may be newer than the last read
	hasLeft := !g.defined().Subscription(r.Subscriber).Overlaps(r.Topic) || g.MustFollow(r.Record)
	if err == nil && hasLeft && g.clearAway(ctx, r) {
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

// clearAway frees the key of a row whose topic has left its subscription. It reports false after an error, and
// for a row that another instance must move.
func (g *Group) clearAway(ctx context.Context, r *engine.Row) bool {
	switch targets := g.targets(r.Record); {
	case len(targets) > 0:
		to := g.destinations(ctx, r.Record, targets)
		if len(to) == 0 {
			return false
		}
		g.reassign(ctx, r, to)
	case g.MustFollow(r.Record) || g.defined().movesElsewhere(r.Subscriber, r.Topic):
		return false
	case r.Key != "" && g.ro.routeOf(r.Record).SharesOrder(): // if its handler returns, later messages will have overtaken it
		g.ro.EndUnserved(r) //nolint:contextcheck // it logs with the context of the row's lease
	default:
		return g.setAside(ctx, r)
	}
	return true
}

package consumer

import (
	"context"
	"log/slog"
)

// A receiver that keeps an order has the group's queue, or some of its partitions, to itself. The broker leaves
// them with it while it is connected, even if its instance cannot reach the database. So it receives only with a lease.

// mayMakeWay reports whether the group's messages wait in the broker while it has no receiver.
func (g *group) mayMakeWay() bool {
	return !g.traits.NeedsReceiver && !g.receivesWhilePaused()
}

// awaitLease is called before each Receive. The error is that of ctx.
func (g *group) awaitLease(ctx context.Context, ordered bool) error {
	keepsKeys := ordered || g.order.byBroker.Load()
	if !keepsKeys || !g.mayMakeWay() {
		return nil
	}
	_, err := g.c.cfg.Renewer.Wait(ctx)
	return err
}

// makeWayWithoutLease calls end once this instance has no lease, unless ctx ends first.
//
// A receiver that holds deliveries stays a little longer. If the database is down for all instances, their leases
// end within a third of a lease, so the standbys have left by then. Otherwise each of them would get the deliveries
// and return them again, which counts towards a delivery limit.
func (g *group) makeWayWithoutLease(ctx context.Context, holdsDeliveries func() bool, end func()) {
	if !g.mayMakeWay() {
		return
	}
	renewer := g.c.cfg.Renewer
	for lease := renewer.Current(); lease != nil; lease = renewer.Current() {
		select {
		case <-ctx.Done():
			return
		case <-lease.Context().Done():
		}
		if holdsDeliveries() {
			grace, cancel := context.WithTimeout(ctx, renewer.Lease()/2)
			_, _ = renewer.Wait(grace) // the loop checks the result
			cancel()
		}
	}
	if ctx.Err() == nil {
		g.c.cfg.Log.Warn(ctx, "no lease; receiving is left to other instances", g.name, slog.String("group", g.name))
		end()
	}
}

package rollout

import (
	"context"
	"fmt"
	"slices"

	"github.com/capbus/gocap/internal/metadata/groupdef"
	"github.com/capbus/gocap/internal/util/backoff"
	"github.com/capbus/gocap/storage"
)

// While a handler arrives in another subscription, only the instances that have it know where its next row belongs.
// The other roles of its group leave the receiving to them.

// absence lists the subscriptions that no instance has had after some definitions were read.
type absence struct {
	groups        groupdef.Groups
	subscriptions []storage.SubscriptionName
}

// SetAbsent says which subscriptions of the definitions have no instance.
func (ro *Rollout) SetAbsent(groups groupdef.Groups, subscriptions []storage.SubscriptionName) {
	ro.absent.Store(&absence{groups, subscriptions})
}

// Absent returns the subscriptions of the last SetAbsent, which must not be changed.
func (ro *Rollout) Absent() []storage.SubscriptionName {
	if a := ro.absent.Load(); a != nil {
		return a.subscriptions
	}
	return nil
}

// isAbsent reports false if an instance has started since SetAbsent.
func (g *Group) isAbsent(d *groupdef.Group, subscriber string) bool {
	a := g.ro.absent.Load()
	return a != nil && a.groups.Of(g.name).Starter == d.Starter &&
		slices.Contains(a.subscriptions, storage.SubscriptionName{Group: g.name, Subscriber: subscriber})
}

// othersArrive describes a handler that this instance lacks and whose rows have yet to move, or returns "". They stay
// where they are while the former subscription has the handler, and the new one has no instance.
func (g *Group) othersArrive() (reason string) {
	d := g.defined()
	if !d.hasMoves {
		return ""
	}
	for _, s := range d.Subscriptions {
		for _, handler := range s.Arriving {
			isLacking := g.ro.queues[queueKey{g.name, handler}] == nil && !g.isFormerName(handler)
			if isLacking && (d.Incumbent(s.Name, handler) == "" || !g.isAbsent(d.Group, s.Name)) {
				return fmt.Sprintf("handler %s, which this instance lacks, is joining or leaving an order; finish the rollout, "+
					"or remove subscription %s if the handler will not return", handler, s.Name)
			}
		}
	}
	return ""
}

// OthersArrive reports whether the rows of a handler that this instance lacks have yet to move.
func (g *Group) OthersArrive() bool { return g.othersArrive() != "" }

// AwaitOthers returns when OthersArrive is false, or with the error of ctx.
func (g *Group) AwaitOthers(ctx context.Context) error {
	for {
		reason := g.othersArrive()
		if reason == "" {
			return nil
		}
		done := g.host.BeginWait(reason)
		for g.othersArrive() == reason && backoff.Sleep(ctx, groupdef.MaxAge) {
			_ = g.ro.readDefinitions(ctx) // after an error, the wait continues
		}
		done()
		if ctx.Err() != nil {
			return ctx.Err()
		}
	}
}

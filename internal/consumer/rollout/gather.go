package rollout

import (
	"context"
	"log/slog"
	"slices"

	"github.com/capbus/gocap/internal/consumer/attempt"
	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/internal/metadata/groupdef"
	"github.com/capbus/gocap/storage"
)

// Rows move one at a time, the oldest first. Once one has moved, a key keeps its order only if all others follow it
// to the same subscription. So every instance that has the handler finishes that move, also one of a rollback.

// MustFollow reports whether a row may not run where it is, because earlier ones of its handler have moved elsewhere.
func (g *Group) MustFollow(rec *storage.Record) bool {
	d := g.defined()
	if rec.Key == "" || !d.gathers {
		return false
	}
	s := d.Gatherer(g.handlerOf(rec))
	return s != nil && s.Name != rec.Subscriber
}

// destinations returns where a row in flight goes, given its targets, or nil if it must stay for now. The answer
// comes from the stored definition, and remains valid, because no move ends while one of its rows is left.
func (g *Group) destinations(ctx context.Context, rec *storage.Record, targets []*attempt.Route) []*attempt.Route {
	if rec.Key == "" || len(targets) != 1 || !g.defined().hasMoves {
		return targets
	}
	ctx, cancel := context.WithTimeout(ctx, engine.StatementTimeout)
	defer cancel()
	handler := groupdef.Handler{Name: targets[0].HandlerOf(rec.Topic).Name, Topic: rec.Topic}
	var to *groupdef.Subscription
	_, err := groupdef.Update(ctx, g.ro.cfg.Storage, g.ro.cfg.Version, g.name, func(stored *groupdef.Group) error {
		to = stored.BeginMove(handler, rec.Subscriber, targets[0].Name)
		return nil
	})
	if err != nil {
		g.ro.cfg.Log.Warn(ctx, "moving a message of a changed subscription failed; retrying", g.name, slog.Any("err", err))
	}
	if err != nil || to == nil {
		return nil
	}
	if to.Name == targets[0].Name {
		return targets
	}
	if i := slices.IndexFunc(to.Handlers, func(h groupdef.Handler) bool { return h.Name == handler.Name }); i >= 0 {
		return []*attempt.Route{new(definedRoute(to, to.Handlers[i]))}
	}
	return nil
}

// endOthersMoves records that this instance's handlers have all their rows in the subscriptions of other releases
// that were gathering them. It reports whether there was one.
func (g *Group) endOthersMoves(stored *groupdef.Group) (ended bool) {
	for _, rt := range g.routes {
		for _, handler := range handlerNames(rt) {
			if s := stored.Gatherer(handler); s != nil && s.Name != rt.Name {
				stored.EndArrival(s.Name, handler)
				ended = true
			}
		}
	}
	return ended
}

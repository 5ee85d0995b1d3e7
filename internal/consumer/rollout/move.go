package rollout

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/capbus/gocap/internal/consumer/attempt"
	"github.com/capbus/gocap/internal/consumer/identity"
	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/internal/message/pattern"
	"github.com/capbus/gocap/internal/util/backoff"
	"github.com/capbus/gocap/storage"
)

// targets returns this instance's subscriptions to which a row must move. A row follows its handler, once the
// definition no longer has the row's topic under the row's subscriber. One that was imported from .NET CAP has only
// a default name, and moves to all that match. A row of a broadcast or reply moves to any, because it serves all.
func (g *Group) targets(rec *storage.Record) []*attempt.Route {
	d := g.defined()
	if d.Subscription(rec.Subscriber).Overlaps(rec.Topic) && !g.MustFollow(rec) {
		return nil
	}
	matching := g.matching(rec.Topic)
	isOfRow := func(name string) bool { return name == rec.Subscriber || setAsideName(name) == rec.Subscriber }
	for _, rt := range matching {
		handler := rt.HandlerOf(rec.Topic).Name
		relays := rt.Announce != nil && d.Knows(rec.Subscriber)
		if relays || slices.ContainsFunc(append(d.SubscribersOf(handler, time.Time{}), handler, rt.Name), isOfRow) {
			return []*attempt.Route{rt}
		}
	}
	if identity.IsImported(rec) && !d.Knows(rec.Subscriber) {
		return matching
	}
	return nil
}

// keeps reports whether a row stays in a subscription of this instance. It does not if its handler has left that.
func (g *Group) keeps(rec *storage.Record) bool {
	rt := g.ro.routeOf(rec)
	return rt != nil && (rt.Matches(rec.Topic) && !g.MustFollow(rec) || len(g.targets(rec)) == 0)
}

// movesElsewhere reports whether the rows that a subscriber has had for a topic or pattern follow a handler that
// this instance lacks. They are left to the instances that have it.
func (d *definition) movesElsewhere(subscriber, topic string) bool {
	for _, f := range d.Former {
		if f.Subscriber != subscriber || !pattern.Overlap(f.Topic, topic) {
			continue
		}
		for i := range d.lacking {
			if h := &d.lacking[i]; (h.name == f.Name || h.relays) && pattern.Overlap(h.route.Topic, topic) {
				return true
			}
		}
	}
	return false
}

// admitOrReassign is Config.Admit for rows whose subscription may no longer exist. It reports whether one
// has neither moved nor ended.
func (ro *Rollout) admitOrReassign(ctx context.Context, lease *engine.Lease, recs []*storage.Record) (stayed bool) {
	for _, rec := range recs {
		g := ro.group(rec.Group)
		if rec.Final || g == nil || g.keeps(rec) {
			ro.cfg.Admit(lease, []*storage.Record{rec})
			stayed = true
			continue
		}
		targets := g.targets(rec)
		switch to := g.destinations(ctx, rec, targets); {
		case len(to) > 0:
			g.reassign(ctx, &engine.Row{Record: rec, Lease: lease}, to)
		case len(targets) > 0 || g.defined().Subscription(rec.Subscriber).Overlaps(rec.Topic): // the definition has changed just now
			stayed = true
			g.host.Share(ctx, lease, []storage.ID{rec.ID})
			ro.cfg.Executor.InFlight.Leave(rec.ID)
		default:
			ro.EndUnserved(&engine.Row{Record: rec, Lease: lease}) //nolint:contextcheck // it logs with the context of the lease
		}
	}
	return stayed
}

// reassign inserts a row for each target that has not had the message, and then deletes the old row. A crash in
// between loses nothing.
func (g *Group) reassign(ctx context.Context, old *engine.Row, targets []*attempt.Route) {
	ro := g.ro
	lease := old.Lease
	into, held := g.copies(old.Record, targets)
	if !slices.Contains(g.routes, targets[0]) { // it belongs to another release
		into[0].Shared = true
		held = nil
	}
	if old.Held() {
		g.keepHeld(old.Record, into)
	}
	ro.cfg.Executor.InFlight.Hold(held...)
	wait := backoff.Backoff{Min: 50 * time.Millisecond, Max: engine.MaxInsertWait}
	fresh, err := g.host.Insert(ctx, lease, into)
	for err != nil && !lease.Over() && wait.Sleep(ctx) {
		fresh, err = g.host.Insert(ctx, lease, into)
	}
	g.host.AdmitFresh(lease, held, fresh)
	if err != nil {
		ro.cfg.Executor.Release(old)
		return
	}
	ro.cfg.Log.Log.LogAttrs(ctx, slog.LevelDebug, "message moved to the subscription that has its handler now",
		slog.String("group", g.name), slog.String("from", old.Subscriber), slog.String("to", targets[0].Name), slog.String("msg_id", old.MessageID), ro.cfg.Log.Tenant(old.Headers))
	ro.cfg.Executor.Record(old, storage.Outcome{ID: old.ID, Kind: storage.Succeed, After: -1})
}

// keepHeld makes the copies of a held row arrive as held.
func (g *Group) keepHeld(old *storage.Record, copies []*storage.Record) {
	for _, rec := range copies {
		rec.Fault = cmp.Or(old.LastError, "it had failed permanently")
		_, rec.FaultCallback = storage.HeldAt(old.Position.DueAt)
		rec.FaultHold = rec.Key != ""
		rec.FaultExpires = g.ro.cfg.Policy.FailedRetention()
	}
}

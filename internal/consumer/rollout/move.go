package rollout

import (
	"context"
	"slices"

	"github.com/capbus/gocap/internal/consumer/attempt"
	"github.com/capbus/gocap/internal/consumer/identity"
	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/internal/metadata/groupdef"
	"github.com/capbus/gocap/storage"
)

// moveToAssigned relabels those rows in flight whose handler is assigned to another subscription, and reports whether it has moved all of them.
func (g *Group) moveToAssigned(ctx context.Context, lease *engine.Lease, recs ...*storage.Record) (all bool, _ error) {
	ctx, cancel := context.WithTimeout(ctx, engine.StatementTimeout)
	defer cancel()
	if err := g.ro.readDefinitions(ctx); err != nil {
		return false, err
	}
	var labels []storage.Label
	var resumed []storage.Outcome
	for _, rec := range recs {
		to, found := g.assignmentOf(rec)
		if !found || to.Name == rec.Subscriber || to.copies(rec) {
			continue
		}
		label := storage.Label{ID: rec.ID, Subscriber: to.Name, Key: g.keysOfRow(rec).For(to.route())}
		if label.Key == "" && rec.Held() { // without a key, it would be a retry that is never due
			label.Key = rec.Key
		}
		labels = append(labels, label)
		if groupdef.IsSetAside(rec.Subscriber) {
			resumed = append(resumed, storage.Outcome{ID: rec.ID, Kind: storage.Postpone})
		}
	}
	var err error
	if len(resumed) > 0 {
		_, err = lease.Settle(ctx, resumed...)
	}
	if err == nil && len(labels) > 0 {
		err = lease.Relabel(ctx, labels...)
	}
	return err == nil && len(labels) == len(recs), err
}

// importTargets returns the subscriptions for a row from .NET CAP whose subscriber is only a default name.
func (g *Group) importTargets(rec *storage.Record) []*attempt.Route {
	if !identity.IsImported(rec) || g.defined().Knows(rec.Subscriber) || groupdef.IsSetAside(rec.Subscriber) {
		return nil
	}
	return g.matching(rec.Topic)
}

// admitOrMove takes rows whose subscription may no longer exist. It starts those that this instance can run, and moves or
// ends the others.
func (ro *Rollout) admitOrMove(ctx context.Context, lease *engine.Lease, recs []*storage.Record) {
	for _, rec := range recs {
		g := ro.group(rec.Group)
		if rec.Final || g == nil || ro.routeOf(rec) != nil {
			ro.cfg.Admit(lease, []*storage.Record{rec})
			continue
		}
		r := &engine.Row{Record: rec, Lease: lease}
		_, isAssigned := g.assignmentOf(rec)
		switch targets := g.importTargets(rec); {
		case isAssigned:
			if moved, _ := g.moveToAssigned(ctx, lease, rec); !moved {
				g.host.Share(ctx, lease, []storage.ID{rec.ID})
			}
			ro.cfg.Executor.InFlight.Leave(rec.ID)
		case len(targets) > 0:
			g.copyImported(ctx, r, targets)
		case g.wasNotMissed(ctx, rec):
			ro.cfg.Executor.Record(r, deletion(rec))
		default:
			ro.EndUnserved(r) //nolint:contextcheck // it logs with the context of the lease
		}
	}
}

func deletion(rec *storage.Record) storage.Outcome {
	return storage.Outcome{ID: rec.ID, Kind: storage.Succeed, After: -1}
}

// copyImported inserts a row for each target that has not had the message, and then deletes the old row. No instance
// relabels such a row. If one did, a copy could be its duplicate, and the message would be lost with the old row.
func (g *Group) copyImported(ctx context.Context, old *engine.Row, targets []*attempt.Route) {
	executor := g.ro.cfg.Executor
	into, held := g.copies(old.Record, targets)
	executor.InFlight.Hold(held...)
	fresh, err := g.host.Insert(ctx, old.Lease, into)
	g.host.AdmitFresh(old.Lease, held, fresh)
	if err != nil {
		executor.Release(old)
		return
	}
	executor.Record(old, deletion(old.Record))
}

// acquire makes listed rows this instance's, and adds them to the in-flight set. It leaves out those that another
// instance owns, that are in flight here, or that have changed.
func (ro *Rollout) acquire(ctx context.Context, lease *engine.Lease, rows ...*storage.Row) (recs []*storage.Record, err error) {
	poll := ro.cfg.Executor.InFlight.Begin()
	defer poll.End()
	ctx, cancel := context.WithTimeout(ctx, engine.StatementTimeout)
	defer cancel()
	var own, unowned []storage.ID
	for _, row := range rows {
		if row.Owner == lease.Number() {
			own = append(own, row.ID)
		} else if !row.OwnerLiving {
			unowned = append(unowned, row.ID)
		}
	}
	if len(own) > 0 {
		recs, _, err = lease.Due(ctx, storage.Query{IDs: own})
	}
	if err == nil && len(unowned) > 0 {
		var taken []*storage.Record
		taken, err = lease.TakeOver(ctx, storage.Query{IDs: unowned})
		recs = append(recs, taken...)
	}
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(recs, func(rec *storage.Record) bool { return rec.Final || !poll.Take(rec.ID) }), nil
}

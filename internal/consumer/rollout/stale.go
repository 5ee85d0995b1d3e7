package rollout

import (
	"context"
	"log/slog"
	"slices"

	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/storage"
)

// NoSubscription is the error of a message that no handler takes.
const NoSubscription = "no subscription takes it"

// endStale ends rows that have been due for UnhandledAfter, and whose subscription is not defined. It reports
// whether it has found some.
func (ro *Rollout) endStale(ctx context.Context, lease *engine.Lease) (some bool, err error) {
	q := storage.Query{Stale: ro.cfg.UnhandledAfter, MaxBytes: ro.cfg.MaxBytes, Locked: ro.cfg.Locked}
	if err := ro.readDefinitions(ctx); err != nil {
		return false, err
	}
	for _, name := range ro.active() {
		g := ro.group(name)
		q.Lanes = append(q.Lanes, storage.Lane{Group: name, Limit: matchBatch})
		for _, rt := range g.routes {
			q.Spared = append(q.Spared, storage.SubscriptionName{Group: name, Subscriber: rt.Name})
		}
		for _, s := range g.defined().Subscriptions {
			if spared := (storage.SubscriptionName{Group: name, Subscriber: s.Name}); !slices.Contains(q.Spared, spared) {
				q.Spared = append(q.Spared, spared)
			}
		}
	}
	if len(q.Lanes) == 0 {
		return false, nil
	}
	poll := ro.cfg.Executor.InFlight.Begin()
	defer poll.End()
	bounded, cancel := context.WithTimeout(ctx, engine.StatementTimeout)
	defer cancel()
	recs, err := lease.TakeOver(bounded, q)
	if err != nil {
		return false, err
	}
	var admitted []*storage.Record
	for _, rec := range recs {
		if rec.Subscriber == "" && !rec.Final { // the scan has not reached it yet
			ours, _ := ro.split(ctx, lease, rec) // after an error, the scan retries it
			if ours {
				continue
			}
		}
		if poll.Take(rec.ID) {
			admitted = append(admitted, rec)
		}
	}
	ro.admitOrMove(ctx, lease, admitted)
	return len(recs) > 0, nil
}

// EndUnserved fails a row that is in flight, and has no subscription. It gives up one that a removal has yet to reach.
func (ro *Rollout) EndUnserved(r *engine.Row) {
	if ro.cfg.Definitions.HasEnded(r.Record) {
		ro.cfg.Executor.Record(r, storage.Outcome{ID: r.ID, Kind: storage.Fail, Error: storage.GivenUpError, After: ro.cfg.Policy.Patience()})
		return
	}
	ro.cfg.Log.Log.LogAttrs(r.Lease.Context(), slog.LevelError, "message not handled, no subscription takes it",
		slog.String("topic", r.Topic), slog.String("group", r.Group), slog.String("subscriber", r.Subscriber), slog.String("msg_id", r.MessageID), ro.cfg.Log.Tenant(r.Headers))
	ro.cfg.Executor.Record(r, ro.cfg.Policy.Final(r.Record, NoSubscription, false))
}

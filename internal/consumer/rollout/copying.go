package rollout

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/internal/metadata/groupdef"
	"github.com/capbus/gocap/storage"
)

// In format 13, a row was moved by copying it, which gave it a new seq. If rows 1 and 2 of a key have been copied,
// row 3 must be copied too, and before a new one is stored. With its old seq, it would run first.

var errCopying = errors.New("the earlier messages of a handler that has joined or left an order are still being copied")

// copies reports whether a row must be copied to this subscription instead of being relabelled.
func (a assignment) copies(rec *storage.Record) bool {
	return rec.Key != "" && slices.Contains(a.Gathering, a.handler.Name)
}

// finishCopying copies the remaining rows, the oldest first, and reports whether none is left. It stops at a row that
// another instance has taken, so only one copies at a time.
func (g *Group) finishCopying(ctx context.Context, lease *engine.Lease, d *definition) (complete bool, _ error) {
	isGathering := func(s groupdef.Subscription) bool { return len(s.Gathering) > 0 }
	if lease.Version() != d.Version || !slices.ContainsFunc(d.Subscriptions, isGathering) {
		return true, nil
	}
	for rows, err := range g.unfinished(ctx, lease, "") {
		if err != nil {
			return false, err
		}
		for _, row := range rows {
			to, found := g.assignmentOf(row.Record)
			if !found || to.Name == row.Subscriber || !to.copies(row.Record) {
				continue
			}
			if copied, err := g.copyToAssigned(ctx, lease, row, to); !copied {
				return false, err
			}
		}
	}
	return true, g.changeDefinition(ctx, func(stored *groupdef.Group) {
		stored.KeepOneAssignment() // only the mark shows which one it is
		for i := range stored.Subscriptions {
			stored.Subscriptions[i].Gathering = nil
		}
	})
}

func (g *Group) copyToAssigned(ctx context.Context, lease *engine.Lease, row *storage.Row, to assignment) (copied bool, _ error) {
	recs, err := g.ro.acquire(ctx, lease, row)
	if len(recs) == 0 {
		return false, err
	}
	old := recs[0]
	defer g.ro.cfg.Executor.InFlight.Leave(old.ID)
	if old.Subscriber != row.Subscriber { // it has been relabelled, and the copy would be its duplicate
		return false, nil
	}
	rec := g.keysOfRow(old).Record(to.route(), g.messageOf(old))
	rec.Shared = true
	if old.Held() {
		rec.Fault = cmp.Or(old.LastError, "it had failed permanently")
		_, rec.FaultCallback = storage.HeldAt(old.Position.DueAt)
		rec.FaultHold = true
		rec.FaultExpires = g.ro.cfg.Policy.FailedRetention()
	}
	ctx, cancel := context.WithTimeout(ctx, engine.StatementTimeout)
	defer cancel()
	if _, err = lease.Accept(ctx, rec); err == nil {
		_, err = lease.Settle(ctx, deletion(old))
	}
	return err == nil, err
}

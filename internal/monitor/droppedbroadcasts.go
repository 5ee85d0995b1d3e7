package monitor

import (
	"context"
	"slices"
	"time"

	"github.com/capbus/gocap/internal/consumer/fanout"
	"github.com/capbus/gocap/internal/metadata/overdue"
	"github.com/capbus/gocap/internal/util/backoff"
	"github.com/capbus/gocap/storage"
)

// broadcastSweep is the interval at which an instance looks for the old messages of dropped broadcasts.
// It also limits the time for that.
const broadcastSweep = time.Minute

// sweepBroadcasts deletes the messages that have waited for fanout.Retention for a Broadcast subscription without an
// instance, until ctx ends. An instance that starts later has no cache that they could concern.
func (r *Reporter) sweepBroadcasts(ctx context.Context) {
	versions := append([]string{r.monitor.Options.Version}, r.monitor.Options.AlsoVersions...)
	for backoff.Sleep(ctx, broadcastSweep) {
		for _, version := range versions {
			bounded, cancel := context.WithTimeout(ctx, broadcastSweep)
			err := deleteDroppedBroadcasts(bounded, r.store, version)
			r.log.StepFailed(bounded, "deleting the messages of a dropped Broadcast", err)
			cancel()
		}
	}
}

func deleteDroppedBroadcasts(ctx context.Context, store storage.Storage, version string) error {
	dropped, err := overdue.DroppedBroadcasts(ctx, store, version)
	if err != nil || len(dropped) == 0 {
		return err
	}
	backlogs, err := store.WaitingBySubscription(ctx, version)
	if err != nil {
		return err
	}
	for _, w := range backlogs {
		if w.Age < fanout.Retention || !slices.Contains(dropped, overdue.Subscription{Group: w.Group, Subscriber: w.Subscriber}) {
			continue
		}
		if err := deleteOldMessages(ctx, store, version, w); err != nil {
			return err
		}
	}
	return nil
}

// deleteOldMessages bounds its listing at both ends, so that it does not pass the whole backlog of another subscription.
func deleteOldMessages(ctx context.Context, store storage.Storage, version string, w storage.SubscriptionWaiting) error {
	newest, err := store.List(ctx, storage.Filter{Box: storage.Inbox}, storage.Page{Limit: 1})
	if err != nil || len(newest.Rows) == 0 {
		return err
	}
	databaseNow := newest.Rows[0].AddedAt.Add(newest.Rows[0].Age)
	old := storage.Filter{
		Box: storage.Inbox, Version: version, Group: w.Group, Subscriber: w.Subscriber,
		States:    []storage.State{storage.StateScheduled, storage.StateRetrying},
		AddedFrom: databaseNow.Add(-w.Age - broadcastSweep), AddedBefore: databaseNow.Add(-fanout.Retention),
	}
	page := storage.Page{Limit: storage.MaxPage, Oldest: true}
	for {
		l, err := store.List(ctx, old, page)
		if err == nil {
			err = deleteUnfinished(ctx, store, old, l.Rows)
		}
		if err != nil || l.Next == 0 {
			return err
		}
		page.After = l.Next
	}
}

// deleteUnfinished gives rows up first, because only terminal ones can be deleted. If the deletion fails, they expire.
func deleteUnfinished(ctx context.Context, store storage.Storage, f storage.Filter, rows []*storage.Row) error {
	for _, row := range rows {
		if !row.OwnerLiving {
			f.IDs = append(f.IDs, row.ID)
		}
	}
	if len(f.IDs) == 0 {
		return nil
	}
	ended, err := store.Control(ctx, storage.GiveUp, f, time.Second)
	if err == nil && len(ended) > 0 {
		_, err = store.Change(ctx, storage.Delete, storage.Filter{Box: storage.Inbox, IDs: ended})
	}
	return err
}

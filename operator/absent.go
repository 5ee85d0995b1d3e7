package operator

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/capbus/gocap/internal/metadata/groupdef"
	"github.com/capbus/gocap/internal/metadata/overdue"
	"github.com/capbus/gocap/storage"
)

// AbsentBacklog describes the due messages of a subscription that no instance has.
type AbsentBacklog struct {
	SubscriptionID

	// Messages counts the scheduled and retrying ones.
	Messages Amount `json:"messages"`
	// Overdue is as in Backlog.
	Overdue time.Duration `json:"overdue"`
}

// absentBacklogs needs the pauses, instances and absent subscriptions of s.
func (o *Operator) absentBacklogs(ctx context.Context, s *Stats, groups groupSet) ([]AbsentBacklog, error) {
	if len(s.Absent) == 0 || len(s.Instances) == 0 {
		return nil, nil
	}
	lateness, err := o.overdueBySubscription(ctx)
	if err != nil {
		return nil, err
	}
	var backlogs []AbsentBacklog
	for _, a := range s.Absent {
		isPaused := func(p SubscriptionPause) bool { return p.ID() == a.SubscriptionID }
		paused := groups.get(a.Group).Pause != nil || slices.ContainsFunc(s.SubscriptionPauses, isPaused)
		if late := lateness[a.SubscriptionID]; late > 0 && !paused {
			backlogs = append(backlogs, AbsentBacklog{SubscriptionID: a.SubscriptionID, Overdue: late})
		}
	}
	return backlogs, o.countAbsent(ctx, backlogs)
}

// overdueBySubscription covers all versions, and leaves out dropped broadcasts.
func (o *Operator) overdueBySubscription(ctx context.Context) (map[SubscriptionID]time.Duration, error) {
	versions, err := o.store.Versions(ctx, Received, 1)
	if err != nil {
		return nil, err
	}
	lateness := map[SubscriptionID]time.Duration{}
	for _, v := range versions {
		waiting, err := o.store.WaitingBySubscription(ctx, v.Version)
		var dropped []overdue.Subscription
		mayBroadcast := func(w storage.SubscriptionWaiting) bool { return strings.HasSuffix(w.Group, groupdef.BroadcastSuffix) }
		if err == nil && slices.ContainsFunc(waiting, mayBroadcast) {
			dropped, err = overdue.DroppedBroadcasts(ctx, o.store, v.Version)
		}
		if err != nil {
			return nil, err
		}
		for _, w := range waiting {
			if id := (SubscriptionID{w.Group, w.Subscriber}); !slices.Contains(dropped, overdue.Subscription(id)) {
				lateness[id] = max(lateness[id], w.Overdue)
			}
		}
	}
	return lateness, nil
}

func (o *Operator) countAbsent(ctx context.Context, backlogs []AbsentBacklog) error {
	census := o.census
	if census == nil && len(backlogs) > 0 {
		counts, err := o.store.CountBySubscription(ctx, o.statsQuery(Received))
		if err != nil {
			return err
		}
		census = &Census{counts: map[Box]Counts{Received: counts}}
	}
	for i, b := range backlogs {
		backlogs[i].Messages = census.Count(Received, b.SubscriptionID, Scheduled, Retrying)
	}
	return nil
}

// servedBacklogs returns the backlogs of a version without the absent subscriptions. all has been corrected already.
func (o *Operator) servedBacklogs(ctx context.Context, version string, all []storage.Waiting, absent []AbsentBacklog) []storage.Waiting {
	if len(absent) == 0 {
		return all
	}
	var ignored []overdue.Subscription
	for _, a := range absent {
		ignored = append(ignored, overdue.Subscription(a.SubscriptionID))
	}
	served := slices.Clone(all)
	overdue.Correct(ctx, o.store, version, served, ignored...)
	return served
}

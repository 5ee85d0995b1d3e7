package overdue

import (
	"context"
	"slices"

	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/storage"
)

// subscription is the part of operator.SubscriptionPause that is needed here.
type subscription struct {
	Group      string `json:"group"`
	Subscriber string `json:"subscriber"`
}

// leaveOutPaused describes each group that has a paused subscription by its other subscriptions, and returns
// the paused ones. It reads nothing unless a message is overdue.
func leaveOutPaused(ctx context.Context, store storage.Storage, version string, backlogs []storage.Waiting) []subscription {
	inspector, ok := storage.As[storage.SubscriptionInspector](store)
	if !ok || !slices.ContainsFunc(backlogs, func(w storage.Waiting) bool { return w.Overdue > 0 }) {
		return nil
	}
	paused, _ := metadata.Open[subscription](store, metadata.SubscriptionPauses).All(ctx)
	if len(paused) == 0 {
		return nil
	}
	all, err := inspector.WaitingBySubscription(ctx, version)
	if err != nil {
		return paused
	}
	for i, w := range backlogs {
		if !slices.ContainsFunc(paused, func(p subscription) bool { return p.Group == w.Group }) {
			continue
		}
		var worst storage.SubscriptionWaiting
		for _, s := range all {
			worse := s.Overdue > worst.Overdue || s.Overdue == worst.Overdue && s.Age > worst.Age
			if worse && s.Group == w.Group && !slices.Contains(paused, subscription{s.Group, s.Subscriber}) {
				worst = s
			}
		}
		backlogs[i].Overdue, backlogs[i].Age = worst.Overdue, worst.Age
	}
	return paused
}

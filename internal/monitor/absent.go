package monitor

import (
	"context"
	"fmt"
	"slices"
	"strconv"

	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/internal/metadata/overdue"
	"github.com/capbus/gocap/storage"
)

// withoutOtherRoles returns the backlogs of the inbox without the subscriptions that this instance lacks. It cannot
// handle their messages, so it must not become unhealthy while their own instances are away.
func (m *Monitor) withoutOtherRoles(ctx context.Context, all []storage.Waiting) []storage.Waiting {
	e := m.Running()
	if e == nil {
		return all
	}
	program := e.reporter.deployer.Program()
	var lacking []overdue.Subscription
	for _, w := range all {
		if w.Overdue < min(metadata.SyncInterval, m.Options.StallTimeout) || len(program[w.Group]) == 0 {
			continue
		}
		for _, s := range e.Consumer.Definitions().Latest().Of(w.Group).Subscriptions {
			if program.Subscription(w.Group, s.Name) == nil {
				lacking = append(lacking, overdue.Subscription{Group: w.Group, Subscriber: s.Name})
			}
		}
	}
	if len(lacking) == 0 {
		return all
	}
	own := slices.Clone(all)
	overdue.Correct(ctx, m.Options.Storage, m.Options.Version, own, append(lacking, m.stillPaused()...)...)
	return own
}

// absentNotes describes the backlog of each subscription that has no instance, except for broadcasts. e may be nil.
func (m *Monitor) absentNotes(ctx context.Context, e *Engines) (notes []string, _ error) {
	if e == nil || len(e.Consumer.Rollout().Absent()) == 0 {
		return nil, nil
	}
	waiting, err := m.Options.Storage.WaitingBySubscription(ctx, m.Options.Version)
	absent := slices.DeleteFunc(slices.Clone(e.Consumer.Rollout().Absent()), func(id storage.SubscriptionName) bool {
		hasBacklog := slices.ContainsFunc(waiting, func(w storage.SubscriptionWaiting) bool { return w.Group == id.Group && w.Subscriber == id.Subscriber })
		return !hasBacklog || e.Consumer.Definitions().Latest().Of(id.Group).IsBroadcast(id.Subscriber)
	})
	if err != nil || len(absent) == 0 {
		return nil, err
	}
	counts, err := m.Options.Storage.CountBySubscription(ctx, storage.CountQuery{Box: storage.Inbox, Version: m.Options.Version, Most: countLimit, SkipSucceeded: true})
	if err != nil {
		return nil, err
	}
	for _, id := range absent {
		notes = append(notes, fmt.Sprintf("subscription %s of group %s has no instance, and %s of its messages wait for one; "+
			"if it will not return, `gocap unsubscribe` or the dashboard removes it", id.Subscriber, id.Group, backlogIn(counts, id)))
	}
	return notes, nil
}

func backlogIn(counts storage.Counts, id storage.SubscriptionName) string {
	rows := 0
	for _, l := range counts.Lines {
		if l.Group == id.Group && l.Subscriber == id.Subscriber && (l.State == storage.StateScheduled || l.State == storage.StateRetrying) {
			rows += l.Rows
		}
	}
	if slices.Contains(counts.Crowded, id) || slices.Contains(counts.Crowded, storage.SubscriptionName{}) {
		return fmt.Sprintf("%d or more", rows)
	}
	return strconv.Itoa(rows)
}

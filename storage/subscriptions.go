package storage

import (
	"context"
	"time"
)

// SubscriptionInspector is optional on a Storage that is an Inspector and an Operator. It reports the
// inbox by subscription. Rows that match no subscription have an empty Subscriber.
type SubscriptionInspector interface {
	// CountBySubscription is Operator.Count for the inbox, but its lines have a Subscriber in place of a Topic.
	// They should have NotDue and NextDueIn, without which all retries count for the time to drain. Without
	// Counts.Recounted, one large backlog turns the counts of all subscriptions into lower bounds.
	CountBySubscription(ctx context.Context, q CountQuery) (Counts, error)

	// WaitingBySubscription is Inspector.Waiting for the inbox, at the same cost, with an entry for
	// each subscription in any order.
	WaitingBySubscription(ctx context.Context, version string) ([]SubscriptionWaiting, error)
}

// SubscriptionName identifies a subscription in all versions.
type SubscriptionName struct{ Group, Subscriber string }

// SubscriptionWaiting describes the backlog of a subscription. Overdue and Age are as in Waiting.
type SubscriptionWaiting struct {
	Group, Subscriber string
	Overdue, Age      time.Duration
}

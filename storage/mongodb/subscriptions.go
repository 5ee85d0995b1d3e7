package mongodb

import (
	"context"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/internal/control"
)

var _ storage.SubscriptionInspector = (*Store)(nil)

// CountBySubscription implements storage.SubscriptionInspector.
func (s *Store) CountBySubscription(ctx context.Context, q storage.CountQuery) (storage.Counts, error) {
	q.Box = storage.Inbox
	return s.countLines(ctx, q, "subscriber")
}

// WaitingBySubscription implements storage.SubscriptionInspector.
func (s *Store) WaitingBySubscription(ctx context.Context, version string) ([]storage.SubscriptionWaiting, error) {
	return call(ctx, s, "inspect the backlog", func(ctx context.Context) ([]storage.SubscriptionWaiting, error) {
		heads, keyed, err := s.inbox.firstMessages(ctx, version)
		if err != nil {
			return nil, err
		}
		now, err := s.now(ctx)
		if err != nil {
			return nil, err
		}
		var rows []control.FirstRow
		for _, d := range append(heads, keyed...) {
			rows = append(rows, control.FirstRow{
				Group: d.Group, Subscriber: d.Subscriber, DueIn: between(now, d.dueAt()), Age: between(d.Added, now), Retrying: d.Status == storage.Failed && !d.held(),
			})
		}
		return control.BySubscription(rows), nil
	})
}

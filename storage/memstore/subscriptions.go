package memstore

import (
	"context"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/internal/control"
)

var _ storage.SubscriptionInspector = (*Store)(nil)

// CountBySubscription implements storage.SubscriptionInspector.
func (s *Store) CountBySubscription(ctx context.Context, q storage.CountQuery) (storage.Counts, error) {
	q.Box = storage.Inbox
	return s.countLines(ctx, q, func(r *row) storage.LineCount {
		line := storage.LineCount{Group: r.Group, Subscriber: r.Subscriber}
		if dueIn := r.due - s.now(); dueIn > 0 {
			line.NotDue = 1
			line.NextDueIn = dueIn
		}
		return line
	})
}

// WaitingBySubscription implements storage.SubscriptionInspector.
func (s *Store) WaitingBySubscription(ctx context.Context, version string) ([]storage.SubscriptionWaiting, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.now()
	var rows []control.FirstRow
	for key, o := range s.inbox.unfinished() {
		if key.version == version {
			r := o.first().row
			rows = append(rows, control.FirstRow{
				Group: r.Group, Subscriber: r.Subscriber, DueIn: r.due - now, Age: now - r.added, Retrying: s.read(r, now).State() == storage.StateRetrying,
			})
		}
	}
	return control.BySubscription(rows), nil
}

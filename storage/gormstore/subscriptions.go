package gormstore

import (
	"context"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
	"github.com/capbus/gocap/storage/internal/control"
)

var _ storage.SubscriptionInspector = (*Store)(nil)

// CountBySubscription implements storage.SubscriptionInspector.
func (s *Store) CountBySubscription(ctx context.Context, q storage.CountQuery) (storage.Counts, error) {
	q.Box = storage.Inbox
	c, err := s.countLines(ctx, q, true)
	for i, l := range c.Lines {
		c.Lines[i].Subscriber = l.Topic
		c.Lines[i].Topic = ""
	}
	return c, err
}

// WaitingBySubscription implements storage.SubscriptionInspector.
func (s *Store) WaitingBySubscription(ctx context.Context, version string) ([]storage.SubscriptionWaiting, error) {
	firsts, err := s.firstRows(ctx, storage.Inbox, version, 1)
	rows := make([]control.FirstRow, len(firsts))
	for i, f := range firsts {
		rows[i] = control.FirstRow{
			Group: f.Group, Subscriber: f.Subscriber, DueIn: dialect.Micros(f.DueIn), Age: dialect.Micros(f.Age), Retrying: f.Status == storage.Failed && !isHeld(f),
		}
	}
	return control.BySubscription(rows), err
}

package gormstore

import (
	"context"
	"fmt"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

var _ storage.ReceivedFinder = (*Store)(nil)

// FindReceived implements storage.ReceivedFinder.
func (s *Store) FindReceived(ctx context.Context, scope storage.InboxScope, messageIDs []string) ([]string, error) {
	if len(messageIDs) == 0 {
		return nil, nil
	}
	found, err := inspect(ctx, s, storage.Inbox, 1, func() ([]string, error) {
		return dialect.ReadAll[string](ctx, s.reader, s.operatorSQL(storage.Inbox).Received(scope, messageIDs))
	})
	if err != nil {
		return nil, fmt.Errorf("gormstore: find received messages: %w", err)
	}
	return found, nil
}

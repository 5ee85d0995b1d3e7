package gormstore

import (
	"context"
	"errors"
	"fmt"

	"github.com/capbus/gocap/internal/sqltx/database/dberror"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

var _ storage.Announcer = (*Store)(nil)

// These are replies of a database that has PostgreSQL's protocol, but no notifications.
const featureNotSupported, syntaxError = "0A000", "42601"

// Announce implements storage.Announcer, on the stores of postgres.Open and pgxstore.
//
// A transaction with a NOTIFY commits under a lock of the whole server, so this one has no other statement.
func (s *Store) Announce(ctx context.Context, version string) error {
	d, err := s.notifier(ctx)
	if err == nil {
		_, err = d.Notify(version).Exec(ctx, s.pool)
	}
	return notificationError("announce", err)
}

// Listen implements storage.Announcer. It opens a connection outside the pool. Behind a pooler it opens
// none, because the server's session would stay subscribed while it serves other clients.
func (s *Store) Listen(ctx context.Context, version string, announced func()) error {
	d, err := s.notifier(ctx)
	if err != nil {
		return notificationError("listen", err)
	}
	if s.opened.Pooled() {
		return notificationError("listen behind a pooler", errors.ErrUnsupported)
	}
	return notificationError("listen", s.opened.Listen(ctx, d.Channel(version), announced))
}

func (s *Store) notifier(ctx context.Context) (dialect.Notifier, error) {
	d, ok := s.d.(dialect.Notifier)
	if s.err != nil || !ok || s.opened.Listen == nil {
		return nil, errors.ErrUnsupported
	}
	return d, s.ready(ctx)
}

func notificationError(what string, err error) error {
	if err == nil {
		return nil
	}
	if code := dberror.Postgres(err); code == featureNotSupported || code == syntaxError {
		return fmt.Errorf("gormstore: %s: %w: %w", what, errors.ErrUnsupported, err)
	}
	return fmt.Errorf("gormstore: %s: %w", what, err)
}

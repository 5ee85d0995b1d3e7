package gormstore

import (
	"context"
	"fmt"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// locate resolves the names of the tables on a connection of the store.
func (s *Store) locate(ctx context.Context) error {
	if d, ok := s.d.(dialect.Locator); ok {
		return d.Locate(ctx, s.reader)
	}
	return nil
}

// locateFor keeps a statement in the application's transaction from reaching a copy of the
// tables. It has work only in a program that publishes before any other use of the store.
func (s *Store) locateFor(ctx context.Context, tx storage.Execer) error {
	d, ok := s.d.(dialect.Locator)
	if !ok || d.Tables().Located {
		return nil
	}
	failed := s.background.run(ctx, "locate", s.locate)
	if failed == nil {
		return nil
	}
	if ambiguous, err := d.Ambiguous(ctx, tx); err != nil || !ambiguous {
		return err
	}
	return fmt.Errorf("the transaction has changed search_path or its role, and the store could not find its tables on another connection (%w); "+
		"set Config.Schema, or call Check before publishing", failed)
}

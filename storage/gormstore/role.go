package gormstore

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// roleChecks is how often the role must have been unchanged before the store stops asking.
const roleChecks = 100

// roleWatch saves a round trip per message in the many services that never change the role.
//
// If a later handler's role may not record the success, the handler is repeated without counting an
// attempt, and the store asks again.
type roleWatch struct {
	unchanged atomic.Int64 // checks that found the store's role
	changed   atomic.Bool  // one found another
}

// trusted reports whether the store has stopped asking.
func (w *roleWatch) trusted() bool { return !w.changed.Load() && w.unchanged.Load() >= roleChecks }

// afterTrustedRole makes the store ask again if another role may be the cause of err.
func (s *Store) afterTrustedRole(err error) error {
	denied := s.d.IsDenied(err)
	if denied || errors.Is(err, storage.ErrLost) { // row-level security may hide the row
		s.roles.unchanged.Store(0)
	}
	if denied {
		return fmt.Errorf("%w: the handler may have changed the role: %w", storage.ErrConflict, err)
	}
	return err
}

// inOwnRole runs f, the store's statements in a handler's transaction, in the store's role.
// It then restores the handler's, under which its deferred constraints must run.
func (s *Store) inOwnRole(ctx context.Context, tx dialect.Conn, f func() error) error {
	return s.withRole(ctx, tx, func(roleState) error { return f() })
}

// roleState says how a transaction has come to be in the store's role.
type roleState int

const (
	roleUnchanged roleState = iota
	roleTrusted             // the store has not asked
	roleSwitched            // the handler's is restored afterwards
)

// withRole runs f in the store's own role within a handler's transaction, and then restores the handler's. It tells f
// whether the role has been switched, or is only trusted to be the right one.
func (s *Store) withRole(ctx context.Context, tx dialect.Conn, f func(roleState) error) error {
	d, ok := s.d.(dialect.RoleSwitcher)
	if !ok {
		return f(roleUnchanged)
	}
	if s.roles.trusted() {
		return s.afterTrustedRole(f(roleTrusted))
	}
	undo, err := d.OwnRole(ctx, tx)
	if err != nil {
		return err
	}
	state := roleUnchanged
	if undo.Text != "" {
		state = roleSwitched
		s.roles.changed.Store(true)
	}
	if err := f(state); err != nil {
		return err
	}
	s.roles.unchanged.Add(1)
	_, err = undo.Affected(ctx, tx)
	return err
}

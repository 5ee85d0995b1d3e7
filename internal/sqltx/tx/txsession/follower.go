package txsession

import "context"

// A Follower watches the statements that the application runs outside the Session, in a transaction that it has begun on a pool that
// follows the context. Unlike a shared transaction, that one may end with a statement such as DDL, and then continues unwatched.
// Calls must not overlap.
type Follower struct {
	scope   Scope
	watcher Watcher
	ended   bool // by a statement whose text shows that it can end a transaction
}

// Follower returns nil if the database reports every rollback.
func (c Scope) Follower() *Follower {
	watcher, ok := c.Rules.(Watcher)
	if !ok {
		return nil
	}
	return &Follower{scope: c, watcher: watcher}
}

// A Check follows a statement once its rows are closed, and gets its error.
type Check func(ctx context.Context, failed error) error

// Before is called before each statement.
func (f *Follower) Before(ctx context.Context, text string) (Check, error) {
	switch {
	case !isWatched(text):
		return f.noteState, nil
	case f.ended:
		return func(context.Context, error) error { return nil }, nil
	}
	w, err := f.scope.watch(ctx, text)
	return w.checkOutsideSession, err
}

// noteState probes after an error, because the driver's status is then stale, although failed DDL has committed.
func (f *Follower) noteState(ctx context.Context, failed error) error {
	if failed != nil {
		f.ended = f.scope.Rules.Effect(ctx, f.scope.Conn, failed) != Unharmed
		return nil
	}
	open, err := f.watcher.IsOpen(ctx, f.scope.Conn)
	f.ended = !open
	return err
}

// checkOutsideSession fails a transaction that has ended. That then counts as joined, so that the Session gets its further
// statements and refuses them.
func (w watch) checkOutsideSession(ctx context.Context, failed error) error {
	if w.watcher == nil {
		return nil
	}
	c := w.scope
	return c.Exclusive(ctx, func(s *Session) (err error) {
		if failed == nil {
			err = w.check(ctx, s)
		} else {
			c.failIfLost(s, c.Rules.Effect(ctx, c.Conn, failed), failed)
		}
		if s.failure != nil {
			s.joined.Store(true)
		}
		return err
	})
}

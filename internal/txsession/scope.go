package txsession

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/capbus/gocap/internal/ctxtx"
	"github.com/capbus/gocap/internal/sqlkind"
	"github.com/capbus/gocap/storage"
)

// MaxResult is how many bytes of memory the rows of one statement may take.
const MaxResult = 64 << 20

// Errors of the pools that follow the context.
var (
	ErrTooLarge = errors.New("gocap: the result has over 64 MiB, and a shared transaction reads it into memory; read it in pages or, " + ctxtx.Remedy)
	ErrEnded    = fmt.Errorf("gocap: %w%.0w; %s", storage.ErrTxDone, sql.ErrTxDone, ctxtx.Remedy)
	ErrForeign  = errors.New("gocap: the context's transaction belongs to another database or pool; use the handle of its store or, " + ctxtx.Remedy)
)

var errWouldEnd = errors.New("gocap: this statement would begin or end a transaction inside that of the context; use BeginTx or, " + ctxtx.Remedy)

var errSessionLock = errors.New("gocap: this lock would be released before the context's transaction commits, or stay on its connection; " +
	"use pg_advisory_xact_lock or SELECT FOR UPDATE or, " + ctxtx.Remedy)

// Tx is a real transaction.
type Tx struct {
	// Key is the same for all values that stand for the transaction.
	Key any
	// Conn runs its statements. Unless the transaction is owned, it also needs Rollback() error.
	Conn  storage.Execer
	Rules Rules
}

// Scope is a transaction, or a savepoint in it. It is safe for concurrent use.
type Scope struct {
	Tx

	sp *savepoint // nil for the transaction itself
}

// Scoped is a value of a driver that knows its Scope.
type Scoped interface{ TxScope() Scope }

// Exclusive runs f while no statement runs in the transaction.
func (c Scope) Exclusive(ctx context.Context, f func(*Session) error) error {
	var s *Session
	if c.sp != nil {
		s = c.sp.session
	} else {
		s = acquire(c.Key)
		defer s.release()
	}
	if err := s.lock(ctx); err != nil {
		return err
	}
	defer s.unlock()
	s.rollBackCancelled(ctx)
	return f(s)
}

// RunOwn runs gocap's statements, such as those of Publish.
func (c Scope) RunOwn(ctx context.Context, f func() error) error {
	return c.Exclusive(ctx, func(s *Session) error {
		if c.sp != nil {
			return c.run(ctx, s, sqlkind.Write, f)
		}
		if s.failure != nil {
			return s.failure
		}
		s.record(nil, sqlkind.Write)
		err := f()
		s.doubt = cmp.Or(s.doubt, err)
		return s.explain(err)
	})
}

// Run calls f to run statements of a repository and to read all their rows. In a savepoint, it takes the
// place of f for a statement that sets, releases or rolls back to another savepoint.
func (c Scope) Run(ctx context.Context, f func(*Session) error, queries ...string) error {
	kind, err := c.kindOf(queries)
	if err != nil {
		return err
	}
	return c.Exclusive(ctx, func(s *Session) error {
		s.joined.Store(true)
		if c.sp != nil && kind >= sqlkind.Savepoint {
			return c.sp.runNamed(ctx, kind, queries[0])
		}
		return c.run(ctx, s, kind, func() error { return f(s) })
	})
}

// kindOf returns Read for no statement, which is how one is prepared.
func (c Scope) kindOf(queries []string) (sqlkind.Kind, error) {
	all := sqlkind.Read
	for _, query := range queries {
		switch kind := sqlkind.Of(query); {
		case kind == sqlkind.Control, kind == sqlkind.DDL && c.Rules.CommitsBeforeDDL():
			return 0, errWouldEnd
		case kind == sqlkind.Unknown && sqlkind.LocksSession(query):
			return 0, errSessionLock
		case len(queries) == 1:
			all = kind
		case kind != sqlkind.Read:
			all = sqlkind.Unknown
		}
	}
	return all, nil
}

// usable returns an error if a repository may not use the savepoint, which is nil for the transaction itself.
func (s *Session) usable(sp *savepoint) error {
	switch {
	case s.sealed, !sp.isOpen():
		return ErrEnded
	case s.failure != nil:
		return s.failure
	case sp != nil && sp.top.abortedIn != nil:
		return fmt.Errorf("gocap: %w", ignoredError(sp.top.aborted))
	}
	return nil
}

func (c Scope) run(ctx context.Context, s *Session, kind sqlkind.Kind, f func() error) error {
	sp := c.sp.innermost()
	if err := s.usable(sp); err != nil {
		return err
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	if doubt := s.doubt; doubt != nil {
		s.doubt = nil
		if c.failIfLost(s, c.Rules.Effect(ctx, c.Conn, doubt), doubt) {
			return s.failure
		}
	}
	first := sp != nil && sp.depth == 0
	err := sp.establish(ctx)
	if err == nil {
		err = f()
	}
	if err == nil {
		s.aborted = nil
		s.record(sp, kind)
		return nil
	}
	if ctx.Err() != nil { // drivers close the connection, and SQLite rolls back
		s.fail(c.Tx, fmt.Errorf("a statement was cancelled: %s", err.Error()))
		return err
	}
	switch effect := c.Rules.Effect(ctx, c.Conn, err); {
	case c.failIfLost(s, effect, err):
	case effect == Aborted && s.aborted != nil:
		return s.explain(err)
	case effect == Aborted && sp == nil:
		s.aborted = err
	case effect == Aborted: // other goroutines must not find the transaction aborted
		sp.top.aborted = err
		sp.top.abortedIn = sp
		sp.undo(ctx)
	case first: // no other statement can be in the way yet
		sp.undo(ctx)
	default:
		s.record(sp, kind)
	}
	return err
}

// failIfLost fails the transaction if it cannot go on after err. On MySQL and SQLite, each further statement
// would commit by itself.
func (c Scope) failIfLost(s *Session, effect Effect, err error) bool {
	switch effect {
	case Conflict:
		s.fail(c.Tx, fmt.Errorf("%w: %s", storage.ErrConflict, err.Error()))
	case Ended:
		s.fail(c.Tx, fmt.Errorf("the database has rolled it back after %s", err.Error()))
	case Unharmed, Aborted:
		return false
	}
	return true
}

// Begin returns a savepoint, which is rolled back if cancelled is closed before it has ended.
func (c Scope) Begin(ctx context.Context, level sql.IsolationLevel, cancelled <-chan struct{}) (Scope, error) {
	nested := Scope{Tx: c.Tx}
	err := c.Exclusive(ctx, func(s *Session) error {
		if err := s.usable(c.sp); err != nil {
			return err
		}
		if err := s.checkIsolation(ctx, c.Tx, level); err != nil {
			return err
		}
		s.joined.Store(true)
		nested.sp = s.newSavepoint(c.Tx, c.sp.innermost())
		nested.sp.cancelled = cancelled
		return nil
	})
	return nested, err
}

// Commit ends a savepoint from Begin, and keeps its writes. It uses only the values of ctx.
func (c Scope) Commit(ctx context.Context) error {
	ctx = context.WithoutCancel(ctx)
	return c.Exclusive(ctx, func(*Session) error { return c.sp.commit(ctx) })
}

// Rollback ends a savepoint from Begin, and undoes its writes. It uses only the values of ctx.
func (c Scope) Rollback(ctx context.Context) error {
	ctx = context.WithoutCancel(ctx)
	return c.Exclusive(ctx, func(*Session) error { return c.sp.rollback(ctx) })
}

// FromContext returns the Scope of the context's transaction, or false if it has none. bind converts the
// transaction, and returns ErrForeign for one of another pool.
func FromContext(ctx context.Context, bind func(tx any) (Scope, error)) (scope Scope, found bool, err error) {
	get := ctxtx.From(ctx).Tx
	if get == nil {
		return scope, false, nil
	}
	tx, err := get(ctx)
	if err == nil {
		scope, err = bind(tx)
	}
	switch {
	case errors.Is(err, storage.ErrTxDone):
		err = fmt.Errorf("gocap: %w; %s", err, ctxtx.Remedy)
	case errors.As(err, new(*storage.TxTypeError)):
		err = ErrForeign
	case err == nil && !Identifies(scope.Key):
		err = fmt.Errorf("gocap: a %T cannot be shared; pass a pointer to cap.ContextWithTx", tx)
	}
	return scope, true, err
}

package txsession

import (
	"context"
	"fmt"

	"github.com/capbus/gocap/internal/sqltx/database/sqlkind"
	"github.com/capbus/gocap/internal/sqltx/tx/commitguard"
	"github.com/capbus/gocap/storage"
)

// On MySQL, the text of some statements does not show whether they end the transaction. A procedure may commit, and
// even begin another transaction. A savepoint precedes such a statement, and is gone afterwards if that has happened.
//
// Setting and releasing the savepoint reset ROW_COUNT() and the warnings. So while the driver's status shows a transaction,
// the release waits for the first statement that may write. A statement that may read ROW_COUNT() gets no savepoint
// of its own; a probe follows it instead.

// CallRules are the Rules of a database with such statements.
type CallRules interface {
	// ReportsOpen reports, without a round trip, whether the last successful reply on conn has shown a transaction.
	ReportsOpen(ctx context.Context, conn storage.Execer) bool
	// IsConflict recognizes an error with which the database has rolled the transaction back.
	IsConflict(err error) bool
	// RefusesSavepoints recognizes the reply in an open transaction that can set no savepoint.
	RefusesSavepoints(err error) bool
	// LacksSavepoint recognizes the reply to the release of a savepoint that does not exist.
	LacksSavepoint(err error) bool
}

const callSavepoint = "SAVEPOINT cap_call"

// callGuard is such a savepoint, whose release is still due.
type callGuard struct {
	tx    Tx
	rules CallRules
	// refused means that the server could not set it. That refusal lasts as long as the
	// transaction, so it takes the savepoint's place.
	refused bool
}

// GuardFromStart is for a database whose procedures may read their caller's ROW_COUNT(). It sets one savepoint for the
// whole transaction, and must precede the application's statements.
func (s *Session) GuardFromStart(ctx context.Context, tx Tx) (err error) {
	s.startGuard, err = newCallGuard(ctx, tx)
	return err
}

func newCallGuard(ctx context.Context, tx Tx) (*callGuard, error) {
	rules := tx.Rules.(CallRules)
	_, err := tx.Conn.ExecContext(ctx, callSavepoint)
	if err != nil && !rules.RefusesSavepoints(err) {
		return nil, err
	}
	return &callGuard{tx: tx, rules: rules, refused: err != nil}, nil
}

// setCallGuard precedes each statement, and does nothing for one that cannot end the transaction.
func (s *Session) setCallGuard(ctx context.Context, r *request) (err error) {
	tx := r.scope.Tx
	_, hasCalls := tx.Rules.(CallRules)
	r.mayCommit = hasCalls && s.seesAll && r.text != "" && !sqlkind.KeepsMySQLTx(r.text)
	if !r.mayCommit {
		return nil
	}
	s.hasCalled = true
	if s.startGuard == nil && !sqlkind.ReadsRowCount(r.text) {
		s.callGuard, err = newCallGuard(ctx, tx)
	}
	return err
}

// mayFollowCallGuard reports whether a request can run before the release.
func (r *request) mayFollowCallGuard() bool {
	if sp := r.scope.sp.innermost(); sp != nil && sp.depth == 0 { // the release would remove its savepoint too
		return false
	}
	if r.text == "" {
		return r.kind == sqlkind.Read
	}
	return sqlkind.KeepsMySQLTx(r.text) && (r.kind == sqlkind.Read || sqlkind.ReadsRowCount(r.text))
}

// afterGuardedCall follows each statement, and gets its error.
func (s *Session) afterGuardedCall(ctx context.Context, r *request, failed error) {
	if s.callGuard == nil && !r.mayCommit {
		return
	}
	tx := r.scope.Tx
	rules := tx.Rules.(CallRules)
	switch {
	case rules.IsConflict(failed): // the server has reported its rollback
		s.callGuard = nil
	case failed == nil && rules.ReportsOpen(ctx, tx.Conn):
	case s.callGuard != nil:
		s.checkCallGuard(ctx)
	case ctx.Err() == nil && tx.Rules.Effect(ctx, tx.Conn, failed) == Ended:
		s.fail(tx, commitguard.ErrEndedUnseen)
	}
}

// checkGuards is called when the application has run its last statement.
func (s *Session) checkGuards(ctx context.Context) {
	if s.startGuard != nil && s.hasCalled {
		s.callGuard = s.startGuard
		s.startGuard = nil
	}
	s.checkCallGuard(ctx)
}

// checkCallGuard releases the savepoint if that is due, and fails the transaction if it has gone.
func (s *Session) checkCallGuard(ctx context.Context) {
	guard := s.callGuard
	if guard == nil || s.failure != nil {
		return
	}
	s.callGuard = nil
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), endTimeout)
	defer cancel()
	err := guard.check(ctx)
	if guard.rules.IsConflict(err) { // a Galera cluster reports it at any statement
		err = fmt.Errorf("%w: %s", storage.ErrConflict, err.Error())
	}
	if err != nil {
		s.fail(guard.tx, err)
	}
}

func (g *callGuard) check(ctx context.Context) error {
	if !g.refused {
		_, err := g.tx.Conn.ExecContext(ctx, "RELEASE "+callSavepoint)
		if g.rules.LacksSavepoint(err) {
			return commitguard.ErrEndedUnseen
		}
		return err
	}
	_, err := g.tx.Conn.ExecContext(ctx, callSavepoint)
	switch {
	case err == nil:
		return commitguard.ErrEndedUnseen
	case g.rules.RefusesSavepoints(err):
		return nil
	}
	return err
}

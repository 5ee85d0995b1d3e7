package txsession

import (
	"context"
	"errors"
	"fmt"

	"github.com/capbus/gocap/internal/sqltx/database/sqlkind"
	"github.com/capbus/gocap/internal/sqltx/tx/commitguard"
	"github.com/capbus/gocap/storage"
)

// On MySQL, the text of some statements does not show whether they end the transaction. A procedure may commit, and
// even begin another transaction. A savepoint precedes such a statement, and is gone afterwards if that has happened.
//
// Setting and releasing the savepoint reset ROW_COUNT(). So a statement whose text reads that gets no savepoint, and a
// probe follows it instead. Where procedures may read it, the savepoint is set ahead of the application's statements.

// CallRules are the Rules of a database with such statements.
type CallRules interface {
	// IsConflict recognizes an error with which the database has rolled the transaction back.
	IsConflict(err error) bool
	// RefusesSavepoints recognizes the reply in an open transaction that can set no savepoint.
	RefusesSavepoints(err error) bool
	// LacksSavepoint recognizes the reply to the release of a savepoint that does not exist.
	LacksSavepoint(err error) bool
}

const callSavepoint = "SAVEPOINT cap_call"

var errRowCountAfterCall = errors.New("gocap: ROW_COUNT() would be wrong, because gocap has checked the transaction after the previous " +
	"statement; use RowsAffected of that statement's result")

// callGuard is such a savepoint, after which no other has been set or ended.
type callGuard struct {
	tx    Tx
	rules CallRules
	// refused means that the server could not set it. That refusal lasts as long as the
	// transaction, so it takes the savepoint's place.
	refused bool
}

// GuardAhead is for a database whose procedures may read their caller's ROW_COUNT(). It must precede the
// application's statements.
func (s *Session) GuardAhead(ctx context.Context, tx Tx) error {
	s.guardsAhead = true
	return s.setCallGuard(ctx, tx)
}

func (s *Session) setCallGuard(ctx context.Context, tx Tx) error {
	rules := tx.Rules.(CallRules)
	_, err := tx.Conn.ExecContext(ctx, callSavepoint)
	if err != nil && !rules.RefusesSavepoints(err) {
		return err
	}
	s.callGuard = &callGuard{tx: tx, rules: rules, refused: err != nil}
	return nil
}

// guardCall precedes each statement, and sends nothing for one that cannot end the transaction.
func (s *Session) guardCall(ctx context.Context, r *request) error {
	if _, hasCalls := r.scope.Rules.(CallRules); !hasCalls || !s.seesAll || r.text == "" {
		return nil
	}
	if s.checkedCall && sqlkind.ReadsRowCount(r.text) {
		return errRowCountAfterCall
	}
	s.checkedCall = false
	if r.kind >= sqlkind.Savepoint {
		s.callGuard = nil
	}
	r.mayCommit = !sqlkind.KeepsMySQLTx(r.text)
	if !r.mayCommit || s.callGuard != nil || sqlkind.ReadsRowCount(r.text) {
		return nil
	}
	return s.setCallGuard(ctx, r.scope.Tx)
}

// checkCall follows each statement, and gets its error. It fails the transaction if that has ended.
func (s *Session) checkCall(ctx context.Context, r *request, failed error) {
	if !r.mayCommit || s.failure != nil {
		return
	}
	tx := r.scope.Tx
	rules := tx.Rules.(CallRules)
	guard := s.callGuard
	s.callGuard = nil
	if rules.IsConflict(failed) || failed != nil && ctx.Err() != nil { // the caller fails the transaction
		return
	}
	s.checkedCall = true
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), endTimeout)
	defer cancel()
	var err error
	if guard != nil {
		err = guard.check(ctx)
	} else if tx.Rules.Effect(ctx, tx.Conn, failed) == Ended {
		err = commitguard.ErrEndedUnseen
	}
	if err == nil && s.guardsAhead {
		err = s.setCallGuard(ctx, tx)
	}
	if rules.IsConflict(err) { // a Galera cluster reports it at any statement
		err = fmt.Errorf("%w: %s", storage.ErrConflict, err.Error())
	}
	if err != nil {
		s.fail(tx, err)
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

package gormstore

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"fmt"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// deferrer runs a statement, or leaves it to the commit, which then passes its error through explain.
type deferrer func(query string, args []any, explain func(error) error) error

// settleOrDefer leaves a success to Commit, unless the handler's role must be restored between the two.
func (s *Store) settleOrDefer(ctx context.Context, tx dialect.Conn, later deferrer, m storage.Member, outcomes []storage.Outcome) error {
	d, ok := s.d.(dialect.RowCounter)
	if !ok || !isLastStatement(outcomes) || outcomes[0].Kind != storage.Succeed {
		return s.settleInHandlerTx(ctx, tx, m, outcomes)
	}
	err := s.withRole(ctx, tx, func(role roleState) error {
		if role == roleSwitched {
			return s.settleOwned(ctx, tx, m, outcomes)
		}
		return s.settleOwned(ctx, &deferredUpdate{Conn: tx, later: later, s: s, d: d, rows: len(outcomes), role: role}, m, outcomes)
	})
	if err != nil {
		return s.txError(err)
	}
	return nil
}

// deferredUpdate sends an UPDATE together with COMMIT. Nobody can check its row count in between, so
// it is rewritten to fail on a wrong one, which makes the server skip the COMMIT.
type deferredUpdate struct {
	dialect.Conn

	later deferrer
	s     *Store
	d     dialect.RowCounter
	rows  int
	role  roleState
}

// ExecContext returns the result that the statement has if the transaction commits.
func (u *deferredUpdate) ExecContext(_ context.Context, update string, args ...any) (sql.Result, error) {
	q := u.d.RequireRows(dialect.SQL(update, args...), u.rows)
	err := u.later(q.Text, q.Args, u.explain)
	if u.d.IsWrongRowCount(err) { // the connection has sent it at once
		err = storage.ErrLost
	}
	return driver.RowsAffected(u.rows), err
}

func (u *deferredUpdate) explain(err error) error {
	if u.d.IsWrongRowCount(err) {
		err = storage.ErrLost
	}
	if u.role == roleTrusted {
		err = u.s.afterTrustedRole(err)
	}
	return fmt.Errorf("record the outcome: %w", err)
}

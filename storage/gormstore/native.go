package gormstore

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"fmt"

	"github.com/capbus/gocap/internal/sqltx/nativetx"
	"github.com/capbus/gocap/internal/sqltx/txsession"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// nativeTx is the inboxTx of a store whose driver begins transactions itself.
type nativeTx struct {
	*writer
	storage.EndNotifier

	tx      nativetx.Tx
	ctx     context.Context //nolint:containedctx // it bounds the transaction
	session *txsession.Session
}

func (s *Store) beginNative(ctx context.Context) (storage.Tx, error) {
	tx, err := s.native.Begin(ctx, storage.IsolationFromContext(ctx))
	if err != nil {
		return nil, fmt.Errorf("gormstore: begin: %w", err)
	}
	session := txsession.Own(ctx, sessionKey(tx), storage.IsolationFromContext(ctx))
	return &nativeTx{writer: &writer{s: s, exec: tx}, EndNotifier: tx, tx: tx, ctx: ctx, session: session}, nil
}

// ownNative returns the transaction from Begin whose Value is tx, if it is a native one.
func (s *Store) ownNative(tx any) (nativetx.Tx, bool) {
	if s.native == nil {
		return nil, false
	}
	return s.native.Own(tx)
}

// Value implements storage.Tx.
func (t *nativeTx) Value() any { return t.tx.Value() }

// Settle implements storage.Tx.
func (t *nativeTx) Settle(ctx context.Context, m storage.Member, o storage.Outcome) error {
	if err := t.s.settleNative(ctx, t.tx, m, []storage.Outcome{o}); err != nil {
		return fmt.Errorf("gormstore: record outcome of %s: %w", o.ID, err)
	}
	return nil
}

// Commit implements storage.Tx.
func (t *nativeTx) Commit() error {
	if err := t.s.unlessCancelled(t.ctx, t.session.Commit(t.ctx, t.tx.Commit, t.tx.Rollback)); err != nil {
		return fmt.Errorf("gormstore: commit: %w", t.s.conflictError(err))
	}
	return nil
}

// Rollback implements storage.Tx.
func (t *nativeTx) Rollback() error { return t.session.Rollback(t.ctx, t.tx.Rollback) }

func (s *Store) settleNative(ctx context.Context, tx nativetx.Tx, m storage.Member, outcomes []storage.Outcome) error {
	session := txsession.Owned(sessionKey(tx))
	if session == nil {
		return storage.ErrTxDone
	}
	return session.Finish(ctx, func() error { return s.settleOrDefer(ctx, tx, m, outcomes) })
}

// settleOrDefer leaves a success to Commit, unless the handler's role must be restored between the two.
func (s *Store) settleOrDefer(ctx context.Context, tx nativetx.Tx, m storage.Member, outcomes []storage.Outcome) error {
	d, ok := s.d.(dialect.RowCounter)
	if !ok || !storage.IsBeforeCommit(ctx) || len(outcomes) == 0 || outcomes[0].Kind != storage.Succeed || !inOneStatement(outcomes) {
		return s.settleInHandlerTx(ctx, tx, m, outcomes)
	}
	err := s.withRole(ctx, tx, func(role roleState) error {
		if role == roleSwitched {
			return s.settleOwned(ctx, tx, m, outcomes)
		}
		return s.settleOwned(ctx, &deferredUpdate{Tx: tx, s: s, d: d, rows: len(outcomes), role: role}, m, outcomes)
	})
	if err != nil {
		return s.txError(err)
	}
	return nil
}

// deferredUpdate sends an UPDATE together with COMMIT. Nobody can check its row count in between, so
// it is rewritten to fail on a wrong one, which makes the server skip the COMMIT.
type deferredUpdate struct {
	nativetx.Tx

	s    *Store
	d    dialect.RowCounter
	rows int
	role roleState
}

// ExecContext returns the result that the statement has if the transaction commits.
func (u *deferredUpdate) ExecContext(_ context.Context, update string, args ...any) (sql.Result, error) {
	q := u.d.RequireRows(dialect.SQL(update, args...), u.rows)
	return driver.RowsAffected(u.rows), u.Defer(q.Text, q.Args, u.explain)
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

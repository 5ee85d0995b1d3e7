package gormstore

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/capbus/gocap/internal/sqltx/database/durable"
	"github.com/capbus/gocap/internal/sqltx/tx/commitguard"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// After MariaDB has hidden a deadlock, it commits each later statement by itself. On the application's own pool, the store
// cannot stop the statements of a plain transaction. So where the database has code that can hide a deadlock, Begin turns
// autocommit off, and the store refuses the transactions for which it cannot do that.

// auditStoredCode updates storedCode.
func (s *Store) auditStoredCode(ctx context.Context, on dialect.Querier) error {
	d, ok := s.d.(dialect.TxProber)
	if !ok || !d.HidesRollbacks() || s.opened.WatchesTx {
		return nil
	}
	found, err := d.FindCodeThatHides(ctx, on)
	if err == nil {
		s.storedCode.Store(&found)
	}
	return err
}

// codeThatHides returns the zero value until the store has found any.
func (s *Store) codeThatHides() dialect.CodeThatHides {
	if found := s.storedCode.Load(); found != nil {
		return *found
	}
	return dialect.CodeThatHides{}
}

// refusedCode returns the name of a trigger or routine beside which a transaction needs protection, or "".
func (s *Store) refusedCode() string {
	if s.cfg.AllowLoss {
		return ""
	}
	return s.codeThatHides().Name
}

func hiddenDeadlockRefusal(code, where, alternative string) error {
	return durable.Refusal(fmt.Sprintf("a DO statement in %s can hide a deadlock, after which MariaDB commits only a part of a transaction %s; "+
		"write SET @result = f() instead of DO f(), %s", code, where, alternative))
}

// checkCommitIsSeen refuses a transaction that the application has begun on the plain pool.
func (w *writer) checkCommitIsSeen() error {
	code := w.s.refusedCode()
	if code == "" || w.SharedSession() != nil {
		return nil
	}
	// A process without Start would otherwise never notice that the code has been corrected.
	const audit task = "audit"
	w.s.background.start(audit, func(ctx context.Context) error { return w.s.auditStoredCode(ctx, w.s.reader) })
	return hiddenDeadlockRefusal(code, "that the application has begun on its own pool", "begin it with Bus.JoinTx or on ContextDB, use mysql.Open")
}

// checkPoolIsPlain refuses a pool on which beginOn cannot turn autocommit off.
func (s *Store) checkPoolIsPlain() error {
	code := s.refusedCode()
	if code == "" || s.hasPlainPool() {
		return nil
	}
	return hiddenDeadlockRefusal(code, "behind a plugin or wrapper that replaces gorm's pool", "use mysql.Open")
}

func (s *Store) hasPlainPool() bool {
	pool, _ := belowStatementCache(s.db.Statement.ConnPool)
	_, plain := pool.(*sql.DB)
	return plain
}

// blameStoredCode keeps a handler from being repeated if its transaction has ended with autocommit on, beside code
// that can hide a deadlock. That code may be newer than the last audit. A conflict at the guard itself, as in a Galera
// cluster, has hidden nothing.
func (t *inboxTx) blameStoredCode(ctx context.Context, err error) error {
	endedOnServer := errors.Is(err, errGuard) && t.s.d.IsTxEnded(err) && !dialect.IsTxDone(err)
	if !endedOnServer || t.noAutocommit || t.s.d.IsConflict(err) {
		return err
	}
	if !t.mayHaveCodeThatHides(ctx) {
		return err
	}
	return fmt.Errorf("%w (%w)", commitguard.ErrEndedUnseen, err)
}

var _ commitguard.Prober = (*inboxTx)(nil)

// EndedUnseen implements commitguard.Prober. It is the rule of blameStoredCode for a transaction that records no outcome.
func (t *inboxTx) EndedUnseen(ctx context.Context) bool {
	watcher, ok := t.s.watcher()
	if !ok || t.noAutocommit || t.s.opened.WatchesTx {
		return false
	}
	unseen := false
	err := t.session.Finish(ctx, func() error {
		open, err := watcher.IsOpen(ctx, t.exec)
		unseen = err == nil && !open && t.mayHaveCodeThatHides(ctx)
		return err
	})
	return err == nil && unseen
}

// mayHaveCodeThatHides repeats the audit, and reports true if that fails.
func (t *inboxTx) mayHaveCodeThatHides(ctx context.Context) bool {
	return t.s.auditStoredCode(ctx, t.tx) != nil || t.s.codeThatHides().Possible
}

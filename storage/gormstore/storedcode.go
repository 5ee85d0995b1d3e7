package gormstore

import (
	"context"
	"errors"
	"fmt"

	"github.com/capbus/gocap/internal/sqltx/database/durable"
	"github.com/capbus/gocap/internal/sqltx/database/mysqltx"
	"github.com/capbus/gocap/internal/sqltx/tx/commitguard"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// This file deals with the transactions on the application's own MariaDB pool for which the store cannot turn autocommit
// off: those that the application begins, and those behind a wrapper. It refuses them beside code that can hide a deadlock.

// auditStoredCode updates storedCode.
func (s *Store) auditStoredCode(ctx context.Context, on dialect.Querier) error {
	if !s.missesRollbacks() {
		return nil
	}
	found, err := mysqltx.FindCodeThatHides(ctx, on)
	if err == nil {
		s.storedCode.Store(&found)
	}
	return err
}

// codeThatHides returns the zero value until the store has found any.
func (s *Store) codeThatHides() mysqltx.CodeThatHides {
	if found := s.storedCode.Load(); found != nil {
		return *found
	}
	return mysqltx.CodeThatHides{}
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
	w.s.auditStoredCodeAgain()
	return hiddenDeadlockRefusal(code, "that the application has begun on its own pool", "begin it with Bus.JoinTx or on ContextDB, use mysql.Open")
}

// auditStoredCodeAgain follows a refusal. A process without Start would otherwise never notice that the code has been corrected.
func (s *Store) auditStoredCodeAgain() {
	const audit task = "audit"
	s.background.start(audit, func(ctx context.Context) error { return s.auditStoredCode(ctx, s.reader) })
}

const behindWrapper = "behind a plugin or wrapper that replaces gorm's pool"

// checkBeginIsProtected refuses a transaction for the application's statements behind a wrapper, and any on an unknown server.
func (s *Store) checkBeginIsProtected(ctx context.Context) error {
	if d, ok := s.d.(dialect.TxProber); ok { // the inspection may have failed
		if err := d.LearnServer(ctx, s.pool); err != nil {
			return err
		}
	}
	code := s.refusedCode()
	if code == "" || s.hasPlainPool() || commitguard.IsOnlyForMessages(ctx) {
		return nil
	}
	s.auditStoredCodeAgain() //nolint:contextcheck // its task outlives the call
	return hiddenDeadlockRefusal(code, behindWrapper, "use mysql.Open")
}

// checkPoolIsPlain keeps a bus from starting behind a wrapper. Unlike Begin it also refuses code that the user may not read,
// which is usually harmless and so must not stop a running service.
func (s *Store) checkPoolIsPlain() error {
	code := s.codeThatHides()
	switch {
	case s.cfg.AllowLoss || s.hasPlainPool():
		return nil
	case code.Name != "":
		return hiddenDeadlockRefusal(code.Name, behindWrapper, "use mysql.Open")
	case code.Unreadable != "":
		return durable.Refusal(fmt.Sprintf("the user may not read %s, in which a DO statement could hide a deadlock; MariaDB would then commit only "+
			"a part of a transaction %s; give the store the plain pool, use mysql.Open, let the user read that code", code.Unreadable, behindWrapper))
	}
	return nil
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

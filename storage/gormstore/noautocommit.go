package gormstore

import (
	"context"
	"fmt"

	"github.com/capbus/gocap/internal/sqltx/database/mysqltx"
	"github.com/capbus/gocap/internal/sqltx/tx/commitguard"
	"github.com/capbus/gocap/internal/sqltx/tx/loan"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// On the application's own MariaDB pool, the store cannot stop the statements that follow a hidden deadlock in a plain
// transaction. So Begin turns autocommit off, and the transaction commits only if it still has its guard.

// needsAutocommitOff is for a transaction that Begin gets ctx for. One without statements of the application checks each of
// its inserts instead, which takes no round trip, unless the database is known to have code that may hide a deadlock.
func (s *Store) needsAutocommitOff(ctx context.Context) bool {
	if !s.missesRollbacks() || !s.hasPlainPool() {
		return false
	}
	return !commitguard.IsOnlyForMessages(ctx) || s.codeThatHides().Possible
}

// missesRollbacks reports whether the server can end a transaction without an error, on a pool that does not watch for that.
func (s *Store) missesRollbacks() bool {
	_, hides := s.watcher()
	return hides && !s.opened.WatchesTx
}

// hasPlainPool is false behind a wrapper, whose connections would return to the pool before autocommit is on again.
func (s *Store) hasPlainPool() bool { return loan.PlainPool(s.db) != nil }

// checkBeforeInsert is the dialect's CheckTx, which takes a round trip without autocommit. A transaction that the store has
// begun needs only the driver's status. That is stale after an ignored error, but the commit then fails.
func (w *writer) checkBeforeInsert(ctx context.Context) error {
	if !w.s.missesRollbacks() || !w.s.hasPlainPool() || w.SharedSession() == nil {
		return w.s.d.CheckTx(ctx, w.exec)
	}
	watcher, _ := w.s.watcher()
	open, err := watcher.IsOpen(ctx, w.exec)
	if err == nil && !open {
		return dialect.ErrEndedByServer
	}
	return err
}

// recordWithNewGuard is for outcomes that need several statements, or after which the store runs others. A trigger on the
// store's own tables could hide a deadlock in one of them, and the next would begin a second transaction.
func (t *inboxTx) recordWithNewGuard(ctx context.Context, m storage.Member, outcomes []storage.Outcome) error {
	if err := t.s.checkGuard(ctx, t.tx); err != nil {
		return err
	}
	_, err := t.s.d.BeginGuard().Affected(ctx, t.tx)
	if err != nil && !mysqltx.RefusesSavepoints(err) {
		return fmt.Errorf("%w: %w", errGuard, err)
	}
	t.guardChecked = err != nil
	return t.s.settleAfterGuard(ctx, t.tx, m, outcomes)
}

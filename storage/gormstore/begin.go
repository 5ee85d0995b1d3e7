package gormstore

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"

	"gorm.io/gorm"

	"github.com/capbus/gocap/internal/sqltx/tx/ahead"
	"github.com/capbus/gocap/internal/sqltx/tx/commitguard"
	"github.com/capbus/gocap/internal/sqltx/tx/ctxpool"
	"github.com/capbus/gocap/internal/sqltx/tx/gormgiven"
	"github.com/capbus/gocap/internal/sqltx/tx/loan"
	"github.com/capbus/gocap/internal/sqltx/tx/txsession"
	"github.com/capbus/gocap/storage"
)

// Begin implements storage.Storage. The transaction's Value is a *gorm.DB, or a pgx.Tx with package
// pgxstore. It refuses Commit, Rollback and the statements that would end the transaction.
//
// On SQLite the transaction takes the write lock at once, and is serializable. Elsewhere its level is that of
// storage.ContextWithIsolation; or else the session's default, if that is stricter than the
// server's factory default; or else READ COMMITTED.
func (s *Store) Begin(ctx context.Context) (storage.Tx, error) {
	if s.err != nil {
		return nil, s.err
	}
	if !s.caps.Embedded {
		_ = s.ready(ctx) // Check reports a setting that only the engines need
	}
	if s.native != nil {
		return s.beginNative(ctx)
	}
	var t *inboxTx
	err := s.retryBusy(ctx, func() (err error) {
		t, err = s.begin(ctx)
		return err
	})
	if err != nil {
		if s.d.IsMissingTable(err) {
			err = s.txError(err)
		}
		return nil, fmt.Errorf("gormstore: begin: %w", err)
	}
	return t, nil
}

func (s *Store) begin(ctx context.Context) (*inboxTx, error) {
	if s.prober != nil { // the inspection may have failed
		if err := s.prober.LearnServer(ctx, s.pool); err != nil {
			return nil, err
		}
	}
	level := s.isolation(ctx)
	t := &inboxTx{ctx: ctx, success: ahead.Statement{Kind: ahead.Success}}
	t.writer = &writer{s: s, readCommitted: level == sql.LevelReadCommitted, fromBegin: true}
	if err := t.beginReal(ctx, level); err != nil {
		return nil, err
	}
	t.tx = s.hot.on(t.exec)
	t.session = txsession.Own(ctx, sessionKey(t.exec), level)
	t.session.SeeAll()
	if s.prober != nil && commitguard.IsForHandler(ctx) { // only a handler is repeated after a conflict
		t.session.AllowBareWrites(&s.needsSavepoints)
	}
	_, err := s.d.WriteLock().Affected(ctx, t.tx)
	if err == nil && s.guardsAhead.Load() && !commitguard.IsOnlyForMessages(ctx) {
		err = t.session.GuardAhead(ctx, t.scope().Tx)
	}
	if err == nil {
		err = t.give(ctx)
	}
	if err != nil {
		return nil, errors.Join(err, t.Rollback()) //nolint:contextcheck // the transaction has the context
	}
	return t, nil
}

// isolation returns the level for a transaction of Begin.
func (s *Store) isolation(ctx context.Context) sql.IsolationLevel {
	if s.d.TxOptions() == nil { // the database has one level
		return sql.LevelDefault
	}
	return cmp.Or(storage.IsolationFromContext(ctx), s.d.DefaultIsolation())
}

// beginReal sets exec and ended.
func (t *inboxTx) beginReal(ctx context.Context, level sql.IsolationLevel) (err error) {
	s := t.s
	var l *loan.Loan
	if pool := loan.PlainPool(s.db); pool != nil {
		if l, err = s.connectionForTx(ctx); err != nil {
			return err
		}
		var scripted *loan.ConnTx
		if script, ok := s.script(ctx, level); ok {
			if scripted, l, err = s.beginScripted(ctx, pool, l, script); err != nil {
				return err
			}
		}
		if scripted != nil {
			t.exec = &scriptedTx{scripted, &t.Notifier}
			t.ended = func(error) {}
			return nil
		}
	}
	return t.beginByDriver(ctx, l, level)
}

// beginByDriver lets the driver begin the real transaction, on the loan's connection, or on the pool if l is nil.
func (t *inboxTx) beginByDriver(ctx context.Context, l *loan.Loan, level sql.IsolationLevel) error {
	var options []*sql.TxOptions
	if t.s.d.TxOptions() != nil {
		options = append(options, &sql.TxOptions{Isolation: level})
	}
	beginCtx := ctx
	if begin := ahead.TakeBegin(ctx); begin != nil {
		beginCtx = ahead.With(ctx, begin)
	}
	db, ended, err := l.Begin(ctx, t.s.db.Session(&gorm.Session{NewDB: true, Context: beginCtx}), options...)
	if err != nil {
		return err
	}
	begun, err := gormTx(db)
	if err != nil {
		err = errors.Join(err, db.Rollback().Error)
		ended(err)
		return err
	}
	t.exec = begun
	t.ended = ended
	return nil
}

// give makes the Value. Application code never gets the real transaction, so the session sees each statement.
func (t *inboxTx) give(ctx context.Context) (err error) {
	if t.given, err = ctxpool.Give(ctx, t.scope(), t.s.following.ifOpened(), t.s.backend); err != nil {
		return err
	}
	t.db = t.s.db.Session(&gorm.Session{NewDB: true, Context: context.WithValue(ctx, ownTxKey{}, t)})
	gormgiven.Use(t.db, t.given.Tx)
	return nil
}

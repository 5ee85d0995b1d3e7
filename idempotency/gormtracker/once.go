package gormtracker

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"time"

	"gorm.io/gorm"

	"github.com/capbus/gocap/idempotency"
	"github.com/capbus/gocap/idempotency/internal/tenantkey"
	"github.com/capbus/gocap/internal/bridge/handlercall"
	"github.com/capbus/gocap/internal/sqltx/tx/ctxtx"
	"github.com/capbus/gocap/internal/sqltx/tx/nativetx"
	"github.com/capbus/gocap/internal/util/await"
)

// replyGrace is how long a reply may still take after the context has ended.
const replyGrace = 500 * time.Millisecond

// Once implements idempotency.Tracker. It waits for a key that is in progress, and
// returns ErrInProgress after a lock timeout or deadlock. That may have aborted the
// caller's transaction, so roll it back. A nested Once that gets fn's context joins the
// outer transaction and must not run concurrently with other statements in it.
func (t *Tracker) Once(ctx context.Context, key string, fn func(ctx context.Context) error) error {
	if tenantkey.Applies(ctx) {
		return tenantkey.Once(ctx, t, key, fn)
	}
	if err := t.usable(ctx, key); err != nil {
		return err
	}
	hash := hashOf(key)
	if t.isRunning(ctx, hash) {
		return idempotency.ErrInProgress // its row is there, or would be waited for forever
	}
	tx, err := t.caller(ctx)
	if err != nil {
		return err
	}
	if tx != nil {
		return t.inside(ctx, tx, hash, fn)
	}
	if err := handlercall.From(ctx).Alone(); err != nil { // it would wait for the other messages' connections and locks
		return err
	}
	return asMade(fn, func(fn func(ctx context.Context) error) error { return t.inOwnTx(ctx, hash, fn) })
}

// inOwnTx takes the key and runs fn in a new transaction.
func (t *Tracker) inOwnTx(ctx context.Context, hash []byte, fn func(ctx context.Context) error) error {
	if _, err := t.table(ctx, t.pool); err != nil { // before the transaction takes a connection
		return err
	}
	tx, err := t.begin(ctx)
	if err != nil {
		return err
	}
	committing := false
	defer func() {
		if !committing {
			_ = await.Error(ctx, replyGrace, func() error { return tx.Rollback(ctx) }) // the error that has caused it is returned
		}
	}()
	inOnce := func(ctx context.Context) error { return ctxtx.CallInOnce(ctx, fn) }
	if err := t.run(ctxtx.InOnce(ctx), tx.db, nil, hash, inOnce); err != nil {
		return err
	}
	committing = true
	return t.unlessCancelled(ctx, await.Error(ctx, replyGrace, func() error { return tx.Commit(ctx) }))
}

// asMade returns fn's error as fn made it, and others with the operation.
func asMade(fn func(ctx context.Context) error, once func(fn func(ctx context.Context) error) error) error {
	var failed error
	err := once(func(ctx context.Context) error {
		failed = fn(ctx)
		return failed
	})
	if failed != nil {
		return failed
	}
	if err != nil {
		return fmt.Errorf("gormtracker: once: %w", err)
	}
	return nil
}

// guarded runs f after a savepoint. Releasing it afterwards detects whether the database, or
// f, has ended the transaction meanwhile, as after a deadlock whose error f has swallowed:
// without it, Once would commit nothing and return nil.
func (t *Tracker) guarded(ctx context.Context, c gorm.ConnPool, hash []byte, f func() error) error {
	if _, err := c.ExecContext(t.statement(ctx), "SAVEPOINT "+savepoint(hash)); err != nil {
		return err
	}
	if err := f(); err != nil {
		return err
	}
	_, err := c.ExecContext(t.statement(ctx), "RELEASE SAVEPOINT "+savepoint(hash))
	return err
}

// savepoint is a name of its own for each key: MySQL forgets an outer savepoint of
// the same name.
func savepoint(hash []byte) string { return "cap_once_" + hex.EncodeToString(hash[:8]) }

// run takes the key in tx and runs fn.
func (t *Tracker) run(ctx context.Context, tx *gorm.DB, call *txCall, hash []byte, fn func(ctx context.Context) error) error {
	c, err := txOf(tx)
	if err != nil {
		return err
	}
	fresh, err := t.take(ctx, c, hash)
	if err != nil || !fresh {
		return err
	}
	r := &running{outer: runningIn(ctx), db: t.db, table: t.d.take, hash: string(hash), tx: tx, call: call}
	return fn(context.WithValue(ctx, runningKey{}, r))
}

// inside is run in a transaction of the caller's.
func (t *Tracker) inside(ctx context.Context, tx *gorm.DB, hash []byte, fn func(ctx context.Context) error) (err error) {
	c, err := txOf(tx)
	if err != nil {
		return err
	}
	if err := t.checkCallersTx(ctx, tx, c); err != nil {
		return fmt.Errorf("gormtracker: once: %w", err)
	}
	scope := handlercall.From(ctx)
	call, done := beginCall(ctx, c, tableKey{t.d.take, string(hash)}), false
	if call.duplicate { // whether it has to run depends on the result of the earlier message
		call.end()
		scope.Undone()
		return scope.Defer()
	}
	defer func() {
		if done {
			call.end()
			return
		}
		// fn has failed, panicked or ended its goroutine.
		surrounds := scope.SurroundsOthers()
		if surrounds && t.forget(ctx, c, hash) == nil {
			call.end()
			scope.Undone()
			return
		}
		failed := t.undo(ctx, c, savepoint(hash))
		if call.end() {
			_ = await.Error(ctx, replyGrace, c.Rollback) // whatever it returns, a commit now fails
			failed = errOverlap
		}
		switch {
		case surrounds: // the keys of later messages are gone too, so the batch must not commit
			err = scope.Defer()
		case failed != nil:
			err = errors.Join(err, failed)
		default:
			scope.Undone()
		}
	}()
	err = asMade(fn, func(fn func(ctx context.Context) error) error {
		return t.guarded(ctx, c, hash, func() error { return t.run(ctx, tx, call, hash, fn) })
	})
	done = err == nil
	return err
}

// forget removes the key of a failed message of a batch, and keeps those of the other messages.
func (t *Tracker) forget(ctx context.Context, c gorm.ConnPool, hash []byte) error {
	d, err := t.table(ctx, c)
	if err == nil {
		_, err = c.ExecContext(t.statement(ctx), d.forget, hash)
	}
	if err == nil {
		_, err = c.ExecContext(t.statement(ctx), "RELEASE SAVEPOINT "+savepoint(hash))
	}
	return err
}

// undo rolls back what was done since the savepoint. Without it, as after a
// deadlock, the whole transaction has ended.
func (t *Tracker) undo(ctx context.Context, c gorm.ConnPool, name string) error {
	limited, cancel := context.WithTimeout(context.WithoutCancel(ctx), rollbackTime)
	defer cancel()
	// The statement is interrupted rather than abandoned, so that it cannot run after the
	// caller's next one.
	defer context.AfterFunc(t.statement(ctx), func() { time.AfterFunc(replyGrace, cancel) })()
	for _, q := range []string{"ROLLBACK TO SAVEPOINT ", "RELEASE SAVEPOINT "} {
		if _, err := c.ExecContext(limited, q+name); err != nil {
			return fmt.Errorf("gormtracker: the caller's transaction is unusable; roll it back: %w", err)
		}
	}
	return nil
}

// usable reports why nothing can be done.
func (t *Tracker) usable(ctx context.Context, key string) error {
	switch {
	case t.err != nil:
		return t.err
	case key == "":
		return idempotency.ErrNoKey
	}
	return ctx.Err()
}

// conn is where a single statement runs: the caller's transaction, else the pool.
func (t *Tracker) conn(ctx context.Context, key string) (gorm.ConnPool, error) {
	if err := t.usable(ctx, key); err != nil {
		return nil, err
	}
	tx, err := t.caller(ctx)
	if err != nil {
		return nil, err
	}
	if tx == nil {
		return t.pool, nil
	}
	return txOf(tx)
}

// caller is the transaction of the caller; nil: there is none to use. That of an
// enclosing Once is one: another would wait for it on SQLite.
func (t *Tracker) caller(ctx context.Context) (*gorm.DB, error) {
	if t.tx != nil {
		return t.tx, nil
	}
	if t.cfg.Tx == nil {
		for r := runningIn(ctx); r != nil; r = r.outer {
			if r.db == t.db {
				return r.tx, nil
			}
		}
		return nil, nil
	}
	found, err := t.cfg.Tx(ctx)
	if err != nil {
		return nil, fmt.Errorf("gormtracker: Config.Tx: %w", err)
	}
	if tx, ok := found.(*gorm.DB); ok {
		return tx, nil
	}
	return t.onNative(ctx, found)
}

// nativeKey marks a *gorm.DB from onNative, which serves only the tracker's statements.
const nativeKey = "gormtracker:native"

// onNative returns a *gorm.DB on a pgx.Tx.
func (t *Tracker) onNative(ctx context.Context, found any) (*gorm.DB, error) {
	if driver := nativetx.Of(t.db); driver != nil {
		switch c, ok, err := driver.Bind(found); {
		case err != nil:
			return nil, fmt.Errorf("gormtracker: Config.Tx: %w", err)
		case ok:
			tx := t.db.WithContext(ctx).Set(nativeKey, true)
			tx.Statement.ConnPool = c
			return tx, nil
		}
	}
	return nil, fmt.Errorf("gormtracker: Config.Tx returned a %T, not a *gorm.DB; for a pgx.Tx, give New the DB of a store from pgxstore.New", found)
}

// txConn is the connection of a transaction.
type txConn interface {
	gorm.ConnPool
	gorm.TxCommitter
}

// txOf is the connection of a *gorm.DB that is in a transaction.
func txOf(tx *gorm.DB) (txConn, error) {
	if err := checkDB(tx); err != nil {
		return nil, err
	}
	c := tx.Statement.ConnPool
	if p, ok := c.(*gorm.PreparedStmtTX); ok {
		c = p.Tx
	}
	conn, ok := c.(txConn)
	if !ok {
		return nil, errors.New("gormtracker: the *gorm.DB is not in a transaction; " +
			"use the one that db.Transaction gives to its function, or that db.Begin returns")
	}
	return conn, nil
}

// running is a Once whose fn runs, in the context of fn.
type running struct {
	outer *running
	db    *gorm.DB
	table string // distinguishes the tables of a database
	hash  string
	tx    *gorm.DB
	call  *txCall // nil in a transaction of the tracker's own
}

type runningKey struct{}

// runningIn is the innermost Once whose fn runs with ctx; nil: there is none.
func runningIn(ctx context.Context) *running {
	r, _ := ctx.Value(runningKey{}).(*running)
	return r
}

// isRunning reports whether ctx is that of the fn of this key.
func (t *Tracker) isRunning(ctx context.Context, hash []byte) bool {
	for r := runningIn(ctx); r != nil; r = r.outer {
		if r.db == t.db && r.table == t.d.take && r.hash == string(hash) {
			return true
		}
	}
	return false
}

// TxFromContext returns the transaction of the innermost running Once, or false if there
// is none. Writes in it commit with the key. If Config.Tx returns a pgx.Tx, use that instead.
func TxFromContext(ctx context.Context) (*gorm.DB, bool) {
	r := runningIn(ctx)
	if r == nil {
		return nil, false
	}
	tx := r.tx.WithContext(ctx)
	_ = tx.AddError(handlercall.From(ctx).UseTx()) // with an error, gorm runs no statement
	if _, native := r.tx.Get(nativeKey); native {
		_ = tx.AddError(errors.New("gormtracker: the transaction is a pgx.Tx; get it from cap.TxFromContext or pgxstore.Handle"))
	}
	return tx, true
}

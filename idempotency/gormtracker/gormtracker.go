// Package gormtracker is an idempotency.Tracker in a table of SQLite, PostgreSQL,
// MariaDB or MySQL (the last is untested). It uses gorm and imports no driver.
//
// Writes in the key's transaction happen exactly once. Other effects happen at least
// once, because the process may crash before the commit.
package gormtracker

import (
	"context"
	"crypto/sha256"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"time"

	"gorm.io/gorm"

	"github.com/capbus/gocap/idempotency"
	"github.com/capbus/gocap/idempotency/internal/tenantkey"
	"github.com/capbus/gocap/internal/sqltx/database/gormdsn"
	"github.com/capbus/gocap/internal/sqltx/database/mysqltx"
	"github.com/capbus/gocap/internal/sqltx/tx/ctxtx"
	"github.com/capbus/gocap/internal/sqltx/tx/gormgiven"
	"github.com/capbus/gocap/internal/sqltx/tx/loan"
	"github.com/capbus/gocap/internal/util/purge"
)

// Tracker stores keys in a table that Migrate creates. It is safe for concurrent use.
// Keys do not expire automatically: call Purge periodically, for example hourly.
type Tracker struct {
	db    *gorm.DB
	cfg   Config
	d     *dialect    // as configured; statements use that of table
	found *foundTable // shared with the trackers of In
	pool  gorm.ConnPool
	tx    *gorm.DB // of In
	err   error    // why it cannot be used
}

var _ idempotency.Tracker = (*Tracker)(nil)

// New returns a Tracker without connecting. Validate and every other method report an
// invalid db or cfg. It may register a callback with gorm, so call it before other goroutines use db.
func New(db *gorm.DB, cfg Config) *Tracker {
	t := &Tracker{db: db, cfg: cfg, found: &foundTable{}}
	if cfg.Retention == 0 {
		t.cfg.Retention = DefaultRetention
	}
	t.err = errors.Join(cfg.Validate(), t.usePool())
	return t
}

func (t *Tracker) usePool() (err error) {
	if err := checkDB(t.db); err != nil {
		return err
	}
	if t.d, err = newDialect(t.db.Name(), t.cfg); err != nil {
		return err
	}
	if database := gormdsn.Database(t.db.Dialector); database != "" && t.cfg.Schema == "" {
		t.d = inDatabase(database, t.cfg)
	}
	t.pool = loan.BelowStatementCaches(t.db.Statement.ConnPool) // no place for fixed texts that gorm would not find again
	if _, ok := t.pool.(gorm.TxCommitter); ok {
		return errors.New("gormtracker: the *gorm.DB is in a transaction; give New one that is not, and the transaction to In")
	}
	return gormgiven.Register(t.db)
}

func checkDB(db *gorm.DB) error {
	switch {
	case db == nil || db.Config == nil || db.Statement == nil || db.Dialector == nil:
		return errors.New("gormtracker: the *gorm.DB is nil, or not opened")
	case db.Error != nil:
		return fmt.Errorf("gormtracker: the *gorm.DB has an error: %w", db.Error)
	case db.DryRun:
		return errors.New("gormtracker: the *gorm.DB is in DryRun mode, which writes nothing")
	}
	return nil
}

// Validate reports what is wrong with the *gorm.DB or the Config given to New. It
// does not connect.
func (t *Tracker) Validate() error { return t.err }

// In returns a Tracker bound to the caller's transaction. Keys commit with tx. A failed
// Once rolls back to a savepoint, so tx remains usable.
//
// Other goroutines must not use tx while Once runs. If a failed Once overlapped another
// Once or MarkAsProcessed, it rolls back all of tx, because its savepoint may include
// the other call's writes.
func (t *Tracker) In(tx *gorm.DB) *Tracker {
	in := *t
	in.tx = tx
	if _, err := txOf(tx); err != nil {
		in.err = errors.Join(t.err, err)
	}
	return &in
}

// JoinsTx implements idempotency.TxJoiner.
func (t *Tracker) JoinsTx() bool { return t.tx != nil || t.cfg.Tx != nil }

// HasProcessed implements idempotency.Tracker.
func (t *Tracker) HasProcessed(ctx context.Context, key string) (bool, error) {
	if tenantkey.Applies(ctx) {
		return tenantkey.HasProcessed(ctx, t, key)
	}
	c, err := t.conn(ctx, key)
	if err != nil || t.isRunning(ctx, hashOf(key)) { // in its transaction it would be there
		return false, err
	}
	d, err := t.table(ctx, c)
	if err != nil {
		return false, fmt.Errorf("gormtracker: has processed: %w", err)
	}
	var found int64
	err = c.QueryRowContext(mysqltx.WithProtocol(t.statement(ctx), mysqltx.AsText), d.seen, hashOf(key)).Scan(&found)
	if err == nil && d.unconfirmed(found) {
		err = t.confirm(ctx, c, d, hashOf(key))
	}
	switch {
	case errors.Is(err, sql.ErrNoRows):
		return false, nil
	case err != nil:
		return false, fmt.Errorf("gormtracker: has processed: %w", err)
	}
	return true, nil
}

// MarkAsProcessed implements idempotency.Tracker. It waits for a Once of the key
// that is in progress.
func (t *Tracker) MarkAsProcessed(ctx context.Context, key string) error {
	if tenantkey.Applies(ctx) {
		return tenantkey.MarkAsProcessed(ctx, t, key)
	}
	c, err := t.conn(ctx, key)
	if err != nil {
		return err
	}
	defer beginCall(ctx, c, tableKey{}).end()
	if _, err := t.take(ctx, c, hashOf(key)); err != nil {
		return fmt.Errorf("gormtracker: mark as processed: %w", err)
	}
	return nil
}

// Purge deletes keys older than Config.Retention and returns their number. It works in
// batches of 1,000, outside the caller's transaction, and in smaller ones after a timeout.
func (t *Tracker) Purge(ctx context.Context) (int, error) {
	const batch = 1000
	if t.err != nil {
		return 0, t.err
	}
	d, err := t.table(ctx, t.pool)
	if err != nil {
		return 0, fmt.Errorf("gormtracker: purge: %w", err)
	}
	deleted, err := purge.All(ctx, batch, func(ctx context.Context, limit int) (int, error) {
		res, err := t.pool.ExecContext(ctxtx.Without(ctx), d.purge, t.d.age(t.cfg.Retention), limit)
		if err != nil {
			return 0, err
		}
		n, err := res.RowsAffected()
		return int(n), err
	})
	if err != nil {
		return deleted, fmt.Errorf("gormtracker: purge: %w", err)
	}
	return deleted, nil
}

// Schema returns the SQL that creates the table, for external migration tools. The
// dialect is "sqlite", "postgres" or "mysql" (also for MariaDB).
func Schema(dialect string, cfg Config) (string, error) {
	if err := cfg.Validate(); err != nil {
		return "", err
	}
	d, err := newDialect(dialect, cfg)
	if err != nil {
		return "", err
	}
	return strings.Join(d.create, ";\n") + ";\n", nil
}

func hashOf(key string) []byte {
	h := sha256.Sum256([]byte(key))
	return h[:]
}

// statement is the context for a statement in the caller's transaction.
func (t *Tracker) statement(ctx context.Context) context.Context {
	if t.d.uncancelled {
		return context.WithoutCancel(ctx)
	}
	return ctx
}

// take inserts a key.
func (t *Tracker) take(ctx context.Context, c gorm.ConnPool, hash []byte) (fresh bool, err error) {
	d, err := t.table(ctx, c)
	if err != nil {
		return false, err
	}
	res, err := c.ExecContext(t.statement(ctx), d.take, t.d.args(hash)...)
	if err != nil {
		if isContended(err) {
			err = fmt.Errorf("%w: %w", idempotency.ErrInProgress, err)
		}
		return false, err
	}
	n, err := res.RowsAffected()
	if err == nil && d.unconfirmed(n) {
		err = t.confirm(ctx, c, d, hash)
	}
	if _, inTx := c.(gorm.TxCommitter); !inTx {
		err = t.unlessCancelled(ctx, err)
	}
	return n == 1, err
}

// rollbackTime bounds what is undone after the context of a call has ended.
const rollbackTime = 5 * time.Second

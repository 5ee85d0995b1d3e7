package gormtracker

import (
	"context"
	"fmt"

	"gorm.io/gorm"

	"github.com/capbus/gocap/internal/sqltx/database/pgstandby"
	"github.com/capbus/gocap/internal/sqltx/tx/ctxtx"
)

// unconfirmed reports whether a result of take or seen means a key that a failover could still remove.
func (d *dialect) unconfirmed(result int64) bool { return d.flagsStandby && result > 1 }

// unlessCancelled returns err, or else the error of pgstandby.Cancelled.
func (t *Tracker) unlessCancelled(ctx context.Context, err error) error {
	if !t.d.flagsStandby || err != nil {
		return err
	}
	return pgstandby.Cancelled(ctxtx.Without(ctx), t.pool)
}

// confirm waits until the synchronous standby has an existing key, or leaves that wait to the commit if c is a
// transaction. Otherwise a message could be skipped for effects that a failover then undoes.
func (t *Tracker) confirm(ctx context.Context, c gorm.ConnPool, d *dialect, hash []byte) error {
	if _, inTx := c.(gorm.TxCommitter); inTx {
		_, err := c.ExecContext(ctx, pgstandby.Barrier)
		return err
	}
	// The pool may lead to another server by now, so the transaction reads the key again.
	err := t.db.Session(&gorm.Session{NewDB: true, Context: ctx}).Transaction(func(tx *gorm.DB) error {
		c, err := txOf(tx)
		if err != nil {
			return err
		}
		if err := c.QueryRowContext(ctx, d.seen, hash).Scan(new(int64)); err != nil {
			return err
		}
		return t.confirm(ctx, c, d, hash)
	})
	if err := t.unlessCancelled(ctx, err); err != nil {
		return fmt.Errorf("wait for the standby: %w", err)
	}
	return nil
}

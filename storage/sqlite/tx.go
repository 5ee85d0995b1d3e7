package sqlite

import (
	"context"
	"database/sql/driver"
	"errors"
)

// BeginTx implements driver.ConnBeginTx. BEGIN, COMMIT and ROLLBACK are kept
// prepared, too.
func (c *conn) BeginTx(ctx context.Context, opts driver.TxOptions) (driver.Tx, error) {
	if opts != (driver.TxOptions{}) || c.begin == "" {
		inner, err := c.driverConn.BeginTx(ctx, opts)
		if err != nil {
			return nil, err
		}
		c.begun()
		return &tx{inner, c}, nil
	}
	if err := c.control(ctx, c.begin); err != nil {
		if ctx.Err() != nil { // it may have begun all the same
			_ = c.control(context.WithoutCancel(ctx), rollback)
		}
		return nil, err
	}
	c.begun()
	return &tx{nil, c}, nil
}

func (c *conn) begun() {
	c.inTx = true
	c.opaque = false
	c.doubt = nil
	c.ended = nil
}

// The texts that control a transaction.
const (
	beginToWrite = "BEGIN IMMEDIATE"
	beginToRead  = "BEGIN"
	commit       = "COMMIT"
	rollback     = "ROLLBACK"
)

// control runs one of them.
func (c *conn) control(ctx context.Context, text string) error {
	s := c.stmtCache.controls[text]
	if s == nil {
		inner, err := c.driverConn.PrepareContext(ctx, text)
		if err != nil {
			return err
		}
		var ok bool
		if s, ok = inner.(driverStmt); !ok {
			return errors.Join(errKind(inner), inner.Close())
		}
		if c.stmtCache.controls == nil {
			c.stmtCache.controls = map[string]driverStmt{}
		}
		c.stmtCache.controls[text] = s
	}
	_, err := s.ExecContext(ctx, nil)
	return err
}

// tx is a transaction on a conn.
type tx struct {
	inner driver.Tx // nil: it was begun by control

	c *conn
}

// Commit implements driver.Tx. It waits for no other connection: the transaction has the write
// lock, and in WAL mode readers block nothing. So it has no context, whose end could come
// between the commit and its answer.
func (t *tx) Commit() error {
	ctx := context.Background() //nolint:forbidigo // nothing is waited for
	if err := t.c.check(ctx); err != nil {
		return errors.Join(err, t.Rollback())
	}
	t.c.inTx = false
	defer t.c.notifyEnd(true)
	if t.inner != nil {
		return t.inner.Commit()
	}
	err := t.c.control(ctx, commit)
	if err != nil { // database/sql takes the transaction for over
		_ = t.c.control(ctx, rollback) // an error says that it is
	}
	return err
}

// Rollback implements driver.Tx. Where SQLite was faster it does nothing.
func (t *tx) Rollback() error {
	c := t.c
	ended, doubt := c.ended, c.doubt
	c.inTx = false
	c.doubt = nil
	c.ended = nil
	defer c.notifyEnd(c.opaque || c.lent)
	if ended != nil {
		return nil
	}
	err := t.undo()
	if doubt != nil && isGeneric(err) { // there is nothing to roll back
		return nil
	}
	return err
}

func (t *tx) undo() error {
	if t.inner != nil {
		return t.inner.Rollback()
	}
	return t.c.control(context.Background(), rollback) //nolint:forbidigo // nothing is waited for
}

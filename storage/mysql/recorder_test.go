package mysql_test

import (
	"context"
	"database/sql/driver"
	"sync"
)

// recorder notes the statements that a pool runs, each with the values that it
// was first given: the optimizer's plan depends on them.
type recorder struct {
	driver.Connector

	mu    sync.Mutex
	texts map[string][]any
}

func (r *recorder) note(text string, values []driver.NamedValue) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if _, known := r.texts[text]; known {
		return
	}
	args := make([]any, len(values))
	for i, v := range values {
		args[i] = v.Value
	}
	r.texts[text] = args
}

func (r *recorder) forget() map[string][]any {
	r.mu.Lock()
	defer r.mu.Unlock()
	texts := r.texts
	r.texts = make(map[string][]any)
	return texts
}

func (r *recorder) Connect(ctx context.Context) (driver.Conn, error) {
	c, err := r.Connector.Connect(ctx)
	if err != nil {
		return nil, err
	}
	return &noted{c.(fullConn), r}, nil
}

type fullConn interface {
	driver.Conn
	driver.ConnBeginTx
	driver.ConnPrepareContext
	driver.ExecerContext
	driver.QueryerContext
	driver.SessionResetter
	driver.Validator
	driver.NamedValueChecker
}

type noted struct {
	fullConn

	r *recorder
}

func (c *noted) ExecContext(ctx context.Context, q string, args []driver.NamedValue) (driver.Result, error) {
	c.r.note(q, args)
	return c.fullConn.ExecContext(ctx, q, args)
}

func (c *noted) QueryContext(ctx context.Context, q string, args []driver.NamedValue) (driver.Rows, error) {
	c.r.note(q, args)
	return c.fullConn.QueryContext(ctx, q, args)
}

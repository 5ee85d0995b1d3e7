package sqltest

import (
	"context"
	"database/sql/driver"
	"sync"
)

// Recorder records the statements that a pool runs, each with the values that it
// was first given: the optimizer's plan depends on them.
type Recorder struct {
	driver.Connector

	mu    sync.Mutex
	texts map[string][]any
}

func (r *Recorder) note(text string, values []driver.NamedValue) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if _, known := r.texts[text]; known {
		return
	}
	args := make([]any, len(values))
	for i, v := range values {
		args[i] = v.Value
	}
	if r.texts == nil {
		r.texts = make(map[string][]any)
	}
	r.texts[text] = args
}

// Take returns the statements recorded since the last call.
func (r *Recorder) Take() map[string][]any {
	r.mu.Lock()
	defer r.mu.Unlock()
	texts := r.texts
	r.texts = nil
	return texts
}

// Connect implements driver.Connector.
func (r *Recorder) Connect(ctx context.Context) (driver.Conn, error) {
	c, err := r.Connector.Connect(ctx)
	if err != nil {
		return nil, err
	}
	return &recordedConn{c.(fullConn), r}, nil
}

type fullConn interface {
	driver.Conn
	driver.ConnBeginTx
	driver.ConnPrepareContext
	driver.ExecerContext
	driver.QueryerContext
	driver.SessionResetter
	driver.Validator
}

type recordedConn struct {
	fullConn

	r *Recorder
}

func (c *recordedConn) ExecContext(ctx context.Context, q string, args []driver.NamedValue) (driver.Result, error) {
	c.r.note(q, args)
	return c.fullConn.ExecContext(ctx, q, args)
}

func (c *recordedConn) QueryContext(ctx context.Context, q string, args []driver.NamedValue) (driver.Rows, error) {
	c.r.note(q, args)
	return c.fullConn.QueryContext(ctx, q, args)
}

func (c *recordedConn) PrepareContext(ctx context.Context, q string) (driver.Stmt, error) {
	c.r.note(q, nil)
	return c.fullConn.PrepareContext(ctx, q)
}

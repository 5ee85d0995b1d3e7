package gormstore

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"testing"
)

// staleConn has been idle since before a failover. Like a connection of mysql.Open, it counts its idle time from IsValid.
type staleConn struct {
	driver.Conn

	justReturned bool
}

func (c *staleConn) Connect(context.Context) (driver.Conn, error) { return c, nil }
func (*staleConn) Driver() driver.Driver                          { return nil }
func (*staleConn) Close() error                                   { return nil }

func (c *staleConn) IsValid() bool {
	c.justReturned = true
	return true
}

func (c *staleConn) ResetSession(context.Context) error {
	if c.justReturned {
		return nil
	}
	return driver.ErrBadConn
}

func TestKeptConnectionFromBeforeAFailoverIsNotReused(t *testing.T) {
	t.Parallel()
	pool := sql.OpenDB(&staleConn{})
	conn, err := pool.Conn(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if resetSession(t.Context(), conn) {
		t.Error("the connection has passed the check")
	}
	if err := pool.Close(); err != nil {
		t.Error(err)
	}
}

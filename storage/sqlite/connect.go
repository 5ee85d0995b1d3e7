package sqlite

import (
	"context"
	"database/sql/driver"
	"errors"
	"fmt"
	"time"
)

// connector makes connections that notice when SQLite ends a transaction by
// itself.
type connector struct {
	driver      driver.Driver
	dsn         string
	begin       string // how transactions begin
	busyTimeout time.Duration
}

// Connect implements driver.Connector.
func (c connector) Connect(ctx context.Context) (driver.Conn, error) {
	raw, err := c.open(ctx)
	if err != nil {
		return nil, err
	}
	inner, ok := raw.(driverConn)
	if !ok {
		return nil, errors.Join(fmt.Errorf("sqlite: unsupported driver connection %T", raw), raw.Close())
	}
	return &conn{driverConn: inner, begin: c.begin}, nil
}

// Driver implements driver.Connector.
func (c connector) Driver() driver.Driver { return c.driver }

// openRetryInterval is the pause between attempts to open a locked file.
const openRetryInterval = 10 * time.Millisecond

// open retries while the file is locked. SQLite's own busy timeout does not cover the
// switch to WAL mode: that upgrades a read lock to a write lock, where SQLite fails at
// once to avoid a deadlock. See https://www.sqlite.org/c3ref/busy_handler.html.
func (c connector) open(ctx context.Context) (driver.Conn, error) {
	deadline := time.Now().Add(c.busyTimeout)
	for ctx.Err() == nil {
		raw, err := c.driver.Open(c.dsn)
		if !hasCode(err, codeBusy) {
			return raw, err
		}
		if time.Now().After(deadline) {
			return nil, fmt.Errorf("another connection has locked the file for more than %v; "+
				"end its transaction or raise Config.BusyTimeout: %w", c.busyTimeout, err)
		}
		time.Sleep(openRetryInterval)
	}
	return nil, ctx.Err()
}

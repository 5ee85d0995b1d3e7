// Package mysqlidle makes MySQL and MariaDB end a transaction whose client has gone silent. Their settings apply to
// the whole session, so the transaction needs a connection to itself until they are restored. It imports no driver.
package mysqlidle

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"time"
)

// Only MariaDB runs a comment that begins with M!. Each of its further timeouts overrides wait_timeout unless it is 0,
// which LEAST preserves. On MySQL, LEAST of an unsigned and a signed integer is a DECIMAL, which SET refuses.
const (
	lower = `SET @gocap_wait = @@wait_timeout, wait_timeout = CAST(LEAST(@@wait_timeout, %[1]d) AS UNSIGNED) /*M! ,` +
		` @gocap_idle = @@idle_transaction_timeout, idle_transaction_timeout = LEAST(@@idle_transaction_timeout, %[1]d),` +
		` @gocap_write = @@idle_write_transaction_timeout, idle_write_transaction_timeout = LEAST(@@idle_write_transaction_timeout, %[1]d),` +
		` @gocap_read = @@idle_readonly_transaction_timeout, idle_readonly_transaction_timeout = LEAST(@@idle_readonly_transaction_timeout, %[1]d) */`
	restore = `SET wait_timeout = @gocap_wait /*M! , idle_transaction_timeout = @gocap_idle,` +
		` idle_write_transaction_timeout = @gocap_write, idle_readonly_transaction_timeout = @gocap_read */`
)

// GiveBack ends the use of a connection. It takes false unless the transaction has ended without an error.
type GiveBack = func(sound bool)

// Limit lowers the time for which conn may be idle to d. The result restores that time before it calls giveBack. If it
// cannot, as after the end of ctx, it closes the connection, because the limit would end the application's
// transactions. After an error, the connection has been given back.
func Limit(ctx context.Context, conn *sql.Conn, giveBack GiveBack, d time.Duration) (GiveBack, error) {
	seconds := max(d, 0)/time.Second + 1
	if _, err := conn.ExecContext(ctx, fmt.Sprintf(lower, int64(seconds))); err != nil {
		discard(conn)
		giveBack(false)
		return nil, err
	}
	return func(sound bool) {
		err := ctx.Err()
		if err == nil {
			_, err = conn.ExecContext(ctx, restore)
		}
		if err != nil {
			discard(conn)
		}
		giveBack(sound && err == nil)
	}, nil
}

// Borrow takes a connection from the pool, and lowers the time for which it may be idle to d. It gets past broken idle
// connections, as the pool's own methods do.
func Borrow(ctx context.Context, pool *sql.DB, d time.Duration) (*sql.Conn, GiveBack, error) {
	for retries := pool.Stats().Idle + 2; ; retries-- {
		conn, err := pool.Conn(ctx)
		if err != nil {
			return nil, nil, err
		}
		giveBack, err := Limit(ctx, conn, func(bool) { _ = conn.Close() }, d) // it fails only if the connection is closed already
		if !errors.Is(err, driver.ErrBadConn) || retries == 0 {
			return conn, giveBack, err
		}
	}
}

// Begin begins a transaction on a connection from Borrow. The caller calls ended after the commit or rollback.
// The end of ctx does that too, because database/sql then rolls back.
func Begin(ctx context.Context, pool *sql.DB, opts *sql.TxOptions, d time.Duration) (tx *sql.Tx, ended func(), err error) {
	conn, giveBack, err := Borrow(ctx, pool, d)
	if err != nil {
		return nil, nil, err
	}
	if tx, err = conn.BeginTx(ctx, opts); err != nil {
		giveBack(false)
		return nil, nil, err
	}
	stop := context.AfterFunc(ctx, func() { giveBack(false) })
	return tx, func() {
		if ctx.Err() == nil && stop() { // otherwise the connection may be waiting for a reply
			giveBack(true)
		}
	}, nil
}

// discard closes the connection. With some drivers, database/sql does that too after a cancellation, and Raw
// panics if both happen at the same moment.
func discard(conn *sql.Conn) {
	defer func() { _ = recover() }()
	_ = conn.Raw(func(any) error { return driver.ErrBadConn })
}

package gormstore

import (
	"context"
	"database/sql"
	"database/sql/driver"

	"github.com/capbus/gocap/internal/util/await"
)

// Without autocommit, the statements after a hidden deadlock form a second transaction, which lacks the guard and is rolled back.

// A loan is a connection that a transaction has to itself.
type loan struct {
	conn *sql.Conn
	// giveBack takes false unless the transaction has ended without an error.
	giveBack func(sound bool)
}

// borrow takes a connection from the pool.
func borrow(ctx context.Context, pool *sql.DB) (*loan, error) {
	conn, err := pool.Conn(ctx)
	if err != nil {
		return nil, err
	}
	return &loan{conn, func(bool) { _ = conn.Close() }}, nil // it fails only if the connection is closed already
}

// turnOffAutocommit lasts until the connection is given back. After an error, it has been given back.
func (l *loan) turnOffAutocommit(ctx context.Context) error {
	giveBack := l.giveBack
	l.giveBack = func(sound bool) {
		if sound && l.turnOnAutocommit(ctx) == nil {
			giveBack(true)
			return
		}
		// Turning autocommit on would commit a transaction that is still open, so the connection is closed instead.
		await.Done(ctx, endGrace, func() {
			_ = l.conn.Raw(func(any) error { return driver.ErrBadConn })
			giveBack(false)
		})
	}
	_, err := l.conn.ExecContext(ctx, "SET autocommit = 0")
	if err != nil {
		l.giveBack(false)
	}
	return err
}

func (l *loan) turnOnAutocommit(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, rollbackTimeout)
	defer cancel()
	_, err := l.conn.ExecContext(ctx, "SET autocommit = 1")
	return err
}

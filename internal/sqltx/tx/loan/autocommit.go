package loan

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"time"

	"github.com/capbus/gocap/internal/sqltx/database/mysqltx"
	"github.com/capbus/gocap/internal/util/await"
)

const (
	// restoreTimeout bounds the statement that turns autocommit on.
	restoreTimeout = 5 * time.Second
	// discardWait bounds the wait for closing a connection, which a statement without a reply can delay.
	discardWait = time.Second
)

// WithoutAutocommit returns a connection whose autocommit is off until it is given back. It tries first, which
// may be nil, and then gets past broken idle connections, as the pool's own methods do.
//
// After MariaDB has hidden a deadlock, it commits each later statement by itself. Without autocommit, those statements form
// a second transaction, which a cancellation or a crash rolls back. The caller must set a savepoint first, and check it last.
func WithoutAutocommit(ctx context.Context, pool *sql.DB, first *Loan) (_ *Loan, err error) {
	l := first
	for retries := pool.Stats().Idle + 2; ; retries-- {
		if l == nil {
			if l, err = borrow(ctx, pool); err != nil {
				return nil, err
			}
		}
		if err = l.turnOffAutocommit(ctx); err == nil {
			return l, nil
		}
		l.GiveBack(false)
		if !errors.Is(err, driver.ErrBadConn) || retries == 0 {
			return nil, err
		}
		l = nil
	}
}

func (l *Loan) turnOffAutocommit(ctx context.Context) error {
	if on, err := l.hasAutocommit(ctx); err != nil || !on {
		return err
	}
	giveBack := l.GiveBack
	l.GiveBack = func(sound bool) {
		if sound && l.turnOnAutocommit(ctx) == nil {
			giveBack(true)
			return
		}
		// Turning autocommit on would commit a transaction that is still open, so the connection is closed instead.
		bounded, cancel := context.WithTimeout(context.WithoutCancel(ctx), discardWait)
		defer cancel()
		await.Done(bounded, 0, func() {
			l.discard()
			giveBack(false)
		})
	}
	_, err := l.Conn.ExecContext(ctx, "SET autocommit = 0")
	return err
}

// hasAutocommit takes a round trip only if the setting is off, or a wrapper hides the driver's connection.
func (l *Loan) hasAutocommit(ctx context.Context) (on bool, err error) {
	err = l.Conn.Raw(func(raw any) error {
		on = mysqltx.ConnReportsAutocommit(raw.(driver.Conn))
		return nil
	})
	if err == nil && !on {
		err = l.Conn.QueryRowContext(ctx, "SELECT @@autocommit LIMIT 1").Scan(&on)
	}
	return on, err
}

func (l *Loan) turnOnAutocommit(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, restoreTimeout)
	defer cancel()
	_, err := l.Conn.ExecContext(ctx, "SET autocommit = 1")
	return err
}

// discard closes the connection. With some drivers, database/sql does that too after a cancellation, and Raw
// panics if both happen at the same moment.
func (l *Loan) discard() {
	defer func() { _ = recover() }()
	_ = l.Conn.Raw(func(any) error { return driver.ErrBadConn })
}

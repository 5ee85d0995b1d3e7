package loan

import (
	"context"
	"database/sql/driver"
	"time"

	"github.com/capbus/gocap/internal/util/await"
)

const (
	// restoreTimeout bounds the statement that turns autocommit on.
	restoreTimeout = 5 * time.Second
	// closeGrace is how long closing a connection may take once the context has ended.
	closeGrace = 2 * time.Second
)

// TurnOffAutocommit lasts until the connection is given back. After an error, it has been given back.
//
// After MariaDB has hidden a deadlock, it commits each later statement by itself. Without autocommit, those statements form
// a second transaction, which a cancellation or a crash rolls back. The caller must set a savepoint first, and check it last.
func (l *Loan) TurnOffAutocommit(ctx context.Context) error {
	giveBack := l.GiveBack
	l.GiveBack = func(sound bool) {
		if sound && l.turnOnAutocommit(ctx) == nil {
			giveBack(true)
			return
		}
		// Turning autocommit on would commit a transaction that is still open, so the connection is closed instead.
		await.Done(ctx, closeGrace, func() {
			_ = l.Conn.Raw(func(any) error { return driver.ErrBadConn })
			giveBack(false)
		})
	}
	_, err := l.Conn.ExecContext(ctx, "SET autocommit = 0")
	if err != nil {
		l.GiveBack(false)
	}
	return err
}

func (l *Loan) turnOnAutocommit(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, restoreTimeout)
	defer cancel()
	_, err := l.Conn.ExecContext(ctx, "SET autocommit = 1")
	return err
}

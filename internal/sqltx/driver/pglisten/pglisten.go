// Package pglisten receives PostgreSQL's notifications.
package pglisten

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgconn/ctxwatch"
)

const (
	// ReplyTimeout is how long a listener waits for the server.
	ReplyTimeout = 5 * time.Second
	// renewEvery is how often LISTEN is repeated, which reveals a connection that the network has dropped.
	renewEvery = 30 * time.Second
)

// Configure undoes two settings of the application for a listener's connection. Its OnNotification would get gocap's
// notifications. Its handler of contexts may send a cancel request, which an idle session ignores, and so delay a Stop.
func Configure(cfg *pgx.ConnConfig) {
	cfg.OnNotification = nil
	cfg.BuildContextWatcherHandler = func(conn *pgconn.PgConn) ctxwatch.Handler {
		return &pgconn.DeadlineContextWatcherHandler{Conn: conn.Conn()}
	}
}

// Run calls notified once it listens, and after each notification. It returns when ctx ends or conn fails.
// conn has the settings of Configure, and the caller closes it.
func Run(ctx context.Context, conn *pgx.Conn, channel string, notified func()) error {
	if err := listen(ctx, conn, channel); err != nil {
		return err
	}
	notified() // for what it has missed so far
	for {
		if err := receive(ctx, conn, channel, notified); err != nil {
			return err
		}
		if err := listen(ctx, conn, channel); err != nil {
			return err
		}
	}
}

func listen(ctx context.Context, conn *pgx.Conn, channel string) error {
	ctx, cancel := context.WithTimeout(ctx, ReplyTimeout)
	defer cancel()
	name := pgx.Identifier{channel}.Sanitize()
	return conn.PgConn().Exec(ctx, "LISTEN "+name).Close()
}

// receive returns nil after renewEvery.
func receive(ctx context.Context, conn *pgx.Conn, channel string, notified func()) error {
	limited, cancel := context.WithTimeout(ctx, renewEvery)
	defer cancel()
	for {
		n, err := conn.WaitForNotification(limited)
		switch {
		case err == nil:
			if n.Channel == channel { // a hook of the application may listen to others
				notified()
			}
		case errors.Is(limited.Err(), context.DeadlineExceeded):
			return ctx.Err()
		default:
			return err
		}
	}
}

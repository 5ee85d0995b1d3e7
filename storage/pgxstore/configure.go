package pgxstore

import (
	"cmp"
	"context"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/capbus/gocap/internal/sqltx/driver/pgahead"
	"github.com/capbus/gocap/internal/sqltx/driver/pgpool"
	"github.com/capbus/gocap/storage/pgxtx"
)

// Configure applies the settings that a pool for New should have. Call it last, before pgxpool.NewWithConfig.
// The tracer and the hooks of cfg keep being called, and a setting that it has already stays.
//
//   - A [pgxtx.Tracer] sends a message as soon as the application's transaction has committed.
//   - A ping may take 1 s and connecting 5 s, so that a silently dropped connection delays no call for long.
//   - The pool connects only to a server that accepts writes, as with target_session_attrs=read-write.
//   - TCP keepalives make a server that is reached directly release the locks of a vanished client after 30 s.
//   - On such a server, the savepoint of a repository's transaction is sent together with its first statement.
func Configure(cfg *pgxpool.Config) {
	conn := cfg.ConnConfig
	if _, traced := conn.Tracer.(pgxtx.Tracer); !traced {
		conn.Tracer = pgxtx.Tracer{Next: conn.Tracer}
	}
	cfg.PingTimeout = cmp.Or(cfg.PingTimeout, time.Second)
	conn.ConnectTimeout = cmp.Or(conn.ConnectTimeout, pgpool.ConnectTimeout)
	if conn.ValidateConnect == nil {
		conn.ValidateConnect = pgconn.ValidateConnectTargetSessionAttrsReadWrite
	}
	setUp := pgpool.SetUpSession(conn.RuntimeParams)
	next := conn.AfterConnect
	conn.AfterConnect = func(ctx context.Context, c *pgconn.PgConn) error {
		if err := setUp(ctx, c); err != nil || next == nil {
			return err
		}
		return next(ctx, c)
	}
	cfg.BeforeConnect = pgahead.BeforeConnect(pgahead.DirectIfApproved, cfg.BeforeConnect)
}

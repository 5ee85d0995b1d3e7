package pgpool

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/jackc/pgx/v5/pgconn"
)

// SetUpSession returns a hook for the new connections of an application's own pool. It makes those settings of a
// Connector that the start-up parameters lack, and finds the answer of IsDirect.
func SetUpSession(params map[string]string) pgconn.AfterConnectFunc {
	set := missing(params)
	return func(ctx context.Context, conn *pgconn.PgConn) error {
		if err := setUp(ctx, conn, set); err != nil {
			return fmt.Errorf("set TCP keepalives: %w", err)
		}
		return nil
	}
}

// setUp runs the result of missing. That is not part of the start-up message, in which PgBouncer refuses what it
// does not know; what the server refuses stays as it is. The number of the session reveals a pooler, which gives
// the client one of its own. ProxySQL would answer the query itself if the function had no schema.
func setUp(ctx context.Context, conn *pgconn.PgConn, set string) error {
	ctx, cancel := context.WithTimeout(ctx, ConnectTimeout)
	defer cancel()
	results, err := conn.Exec(ctx, set+"SELECT pg_catalog.pg_backend_pid()").ReadAll()
	if _, refused := errors.AsType[*pgconn.PgError](err); refused && !conn.IsClosed() {
		return nil
	}
	if err == nil && numberIn(results) == strconv.FormatUint(uint64(conn.PID()), 10) {
		conn.CustomData()[direct] = true
	}
	return err
}

package pgpool

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5/pgconn"
)

// Keepalives returns a hook for the new connections of an application's own pool. It makes those settings of a
// Connector that the start-up parameters lack. What the server refuses stays as it is.
func Keepalives(params map[string]string) pgconn.AfterConnectFunc {
	set := missing(params)
	return func(ctx context.Context, conn *pgconn.PgConn) error {
		if set == "" {
			return nil
		}
		ctx, cancel := context.WithTimeout(ctx, ConnectTimeout)
		defer cancel()
		_, err := conn.Exec(ctx, set).ReadAll()
		var refused *pgconn.PgError
		if err == nil || errors.As(err, &refused) && !conn.IsClosed() {
			return nil
		}
		return fmt.Errorf("set TCP keepalives: %w", err)
	}
}

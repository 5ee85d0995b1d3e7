package pgpool

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5/stdlib"

	"github.com/capbus/gocap/internal/sqltx/driver/pglisten"
)

// listening is the key of a context value that marks the connection of a listener.
type listening struct{}

// Listen opens a connection outside the pool, and calls notified for each notification on a channel, until ctx ends or the
// connection fails.
func (c *Connector) Listen(ctx context.Context, channel string, notified func()) error {
	opened, err := c.Connect(context.WithValue(ctx, listening{}, true))
	if err != nil {
		return err
	}
	defer opened.Close() //nolint:errcheck // nothing is left to be sent
	conn, ok := opened.(*stdlib.Conn)
	if !ok {
		return errors.ErrUnsupported
	}
	return pglisten.Run(ctx, conn.Conn(), channel, notified)
}

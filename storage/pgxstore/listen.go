package pgxstore

import (
	"context"

	"github.com/capbus/gocap/internal/sqltx/driver/pglisten"
)

// listen is pglisten.Run on a connection outside the pool.
func (d *driver) listen(ctx context.Context, channel string, notified func()) error {
	limited, cancel := context.WithTimeout(ctx, pglisten.ReplyTimeout)
	defer cancel()
	conn, err := connect(limited, d.cfg)
	if err != nil {
		return err
	}
	defer closeConn(d.cfg, conn)
	return pglisten.Run(ctx, conn, channel, notified)
}

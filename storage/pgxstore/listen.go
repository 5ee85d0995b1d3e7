package pgxstore

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/capbus/gocap/internal/sqltx/driver/pglisten"
)

// listen opens a connection outside the pool, and calls notified for each notification on a channel, until ctx ends or the
// connection fails.
func (d *driver) listen(ctx context.Context, channel string, notified func()) error {
	limited, cancel := context.WithTimeout(ctx, pglisten.ReplyTimeout)
	defer cancel()
	cfg := *d.cfg
	cfg.BeforeConnect = func(ctx context.Context, settings *pgx.ConnConfig) (err error) {
		if d.cfg.BeforeConnect != nil {
			err = d.cfg.BeforeConnect(ctx, settings)
		}
		pglisten.Configure(settings)
		return err
	}
	conn, err := connect(limited, &cfg)
	if err != nil {
		return err
	}
	defer closeConn(d.cfg, conn)
	return pglisten.Run(ctx, conn, channel, notified)
}

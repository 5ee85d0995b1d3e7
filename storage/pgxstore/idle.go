package pgxstore

import (
	"context"

	"github.com/capbus/gocap/internal/sqltx/pool/conncheck"
)

var _ conncheck.Idler = (*driver)(nil)

// HasIdle implements conncheck.Idler.
func (d *driver) HasIdle() bool { return d.pool.Stat().IdleConns() > 0 }

// PingIdle implements conncheck.Idler.
func (d *driver) PingIdle(ctx context.Context) {
	for _, conn := range d.pool.AcquireAllIdle(ctx) {
		if ctx.Err() == nil {
			_ = conn.Ping(ctx) // a failure closes it
		}
		conn.Release()
	}
}

package postgres

import (
	"context"
	"database/sql/driver"
	"sync/atomic"

	"github.com/jackc/pgx/v5/stdlib"

	"github.com/capbus/gocap/internal/sqltx/driver/pgpool"
)

// poolerWatch is a connector that remembers whether its last connection leads to a pooler.
type poolerWatch struct {
	driver.Connector

	pooled atomic.Bool
}

// Connect implements driver.Connector.
func (w *poolerWatch) Connect(ctx context.Context) (driver.Conn, error) {
	conn, err := w.Connector.Connect(ctx)
	if opened, ok := conn.(*stdlib.Conn); ok {
		w.pooled.Store(!pgpool.IsDirect(opened.Conn()))
	}
	return conn, err
}

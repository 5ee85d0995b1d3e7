package pgxstore

import (
	"context"
	"database/sql"
	"errors"

	sqldriver "database/sql/driver"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
)

// acquire calls get, which takes a connection from the pool, and repeats that if the connection is closed.
//
// pgx closes a connection if its context ends during a statement of PrepareConn. If the hook then returns
// true with the error, the pool keeps that connection and hands it out first. Each failure counts as a use,
// so a busy pool never pings it.
func acquire[Conn any](ctx context.Context, pool *pgxpool.Pool, get func(context.Context) (Conn, error)) (Conn, error) {
	conn, err := get(ctx)
	for tries := int32(0); errors.Is(err, pgconn.ErrConnClosed) && ctx.Err() == nil && tries <= pool.Stat().MaxConns(); tries++ {
		if tries > 0 {
			// In an exhausted pool, the connection passes between waiting calls and is never idle. Only
			// Reset reaches it there, at the cost of replacing the others when they are released.
			pool.Reset()
		}
		for _, healthy := range pool.AcquireAllIdle(ctx) { // it destroys those on which the hook fails
			healthy.Release()
		}
		conn, err = get(ctx)
	}
	return conn, err
}

// poolConnector gives database/sql the pool's connections through acquire.
type poolConnector struct {
	sqldriver.Connector

	pool *pgxpool.Pool
}

func newConnector(pool *pgxpool.Pool, options ...stdlib.OptionOpenDB) poolConnector {
	return poolConnector{stdlib.GetPoolConnector(pool, options...), pool}
}

func (c poolConnector) Connect(ctx context.Context) (sqldriver.Conn, error) {
	return acquire(ctx, c.pool, c.Connector.Connect)
}

// openDB returns a database/sql handle that holds no connection between its calls.
func openDB(connector sqldriver.Connector) *sql.DB {
	db := sql.OpenDB(connector)
	db.SetMaxIdleConns(0)
	return db
}

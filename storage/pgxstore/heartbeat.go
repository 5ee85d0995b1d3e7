package pgxstore

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// closeTimeout bounds the closing of a connection.
const closeTimeout = 100 * time.Millisecond

// heartbeat has a connection outside the pool. One that came from the pool would take a
// quarter of a default pool, and could not be replaced while that is exhausted.
type heartbeat struct {
	pool *pgxpool.Pool
	cfg  *pgxpool.Config

	idle     chan *pgx.Conn // holds the connection, or nil for none; empty while it is in use
	opened   time.Time      // of that connection; only its user accesses it
	unwanted atomic.Bool
	stopped  atomic.Bool
}

func newHeartbeat(pool *pgxpool.Pool, cfg *pgxpool.Config) *heartbeat {
	h := &heartbeat{pool: pool, cfg: cfg, idle: make(chan *pgx.Conn, 1)}
	h.idle <- nil
	return h
}

// Heartbeat implements nativetx.Driver. It tries the open connection, a new one, and then the pool,
// because the server may allow no further connection. Each try leaves time for the next.
func (h *heartbeat) Heartbeat(ctx context.Context, query string, args ...any) (int64, error) {
	if h.stopped.Load() {
		return 0, errors.New("pgxstore: the store is closed")
	}
	h.unwanted.Store(false)
	own, cancel := share(ctx, 3, 4)
	defer cancel()
	n, err := h.outsidePool(own, query, args)
	if err == nil {
		return n, nil
	}
	tag, inPool := h.pool.Exec(ctx, query, args...)
	if inPool != nil {
		return 0, errors.Join(err, inPool)
	}
	return tag.RowsAffected(), nil
}

func (h *heartbeat) outsidePool(ctx context.Context, query string, args []any) (n int64, err error) {
	var conn *pgx.Conn
	select {
	case conn = <-h.idle:
	case <-ctx.Done():
		return 0, ctx.Err()
	}
	defer func() {
		h.idle <- conn
		if h.unwanted.Load() || h.stopped.Load() {
			h.CloseHeartbeat()
		}
	}()
	// After an error the connection is replaced, because it may lead to a former primary.
	exec := func(ctx context.Context) (int64, error) {
		tag, err := conn.Exec(ctx, query, args...)
		if err != nil {
			closeConn(h.cfg, conn)
			conn = nil
		}
		return tag.RowsAffected(), err
	}
	if conn != nil && h.hasExpired() {
		conn = h.replace(ctx, conn)
	}
	if conn != nil {
		first, cancel := share(ctx, 1, 2)
		defer cancel()
		if n, err := exec(first); err == nil {
			return n, nil
		}
	}
	if conn, err = connect(ctx, h.cfg); err != nil {
		return 0, err
	}
	h.opened = time.Now()
	return exec(ctx)
}

// replace closes conn only once it has another, because the server may refuse new connections.
func (h *heartbeat) replace(ctx context.Context, conn *pgx.Conn) *pgx.Conn {
	ctx, cancel := share(ctx, 1, 4)
	defer cancel()
	other, err := connect(ctx, h.cfg)
	if err != nil {
		return conn
	}
	closeConn(h.cfg, conn)
	h.opened = time.Now()
	return other
}

// hasExpired applies the pool's lifetime, so that heartbeats follow the pool to another server.
func (h *heartbeat) hasExpired() bool {
	return h.cfg.MaxConnLifetime > 0 && time.Since(h.opened) >= h.cfg.MaxConnLifetime
}

// share returns a context with a fraction of the time that ctx has left.
func share(ctx context.Context, numerator, denominator time.Duration) (context.Context, context.CancelFunc) {
	if end, ok := ctx.Deadline(); ok {
		return context.WithTimeout(ctx, time.Until(end)/denominator*numerator)
	}
	return context.WithCancel(ctx)
}

// CloseHeartbeat implements nativetx.Driver. A running Heartbeat closes the connection when it ends.
func (h *heartbeat) CloseHeartbeat() {
	h.unwanted.Store(true)
	select {
	case conn := <-h.idle:
		if conn != nil {
			closeConn(h.cfg, conn)
		}
		h.idle <- nil
	default:
	}
}

func (h *heartbeat) stop() {
	h.stopped.Store(true)
	h.CloseHeartbeat()
}

// connect opens a connection with the hooks that the pool would run before handing it out.
func connect(ctx context.Context, cfg *pgxpool.Config) (*pgx.Conn, error) {
	settings := cfg.ConnConfig.Copy()
	if cfg.BeforeConnect != nil {
		if err := cfg.BeforeConnect(ctx, settings); err != nil {
			return nil, err
		}
	}
	conn, err := pgx.ConnectConfig(ctx, settings)
	if err != nil {
		return nil, err
	}
	if err := prepare(ctx, cfg, conn); err != nil {
		closeConn(cfg, conn)
		return nil, err
	}
	return conn, nil
}

func prepare(ctx context.Context, cfg *pgxpool.Config, conn *pgx.Conn) error {
	if cfg.AfterConnect != nil {
		if err := cfg.AfterConnect(ctx, conn); err != nil {
			return err
		}
	}
	accepted, err := accept(ctx, cfg, conn)
	if err == nil && !accepted {
		return errors.New("pgxstore: a hook of the pool has refused the connection")
	}
	return err
}

// accept runs the hook that the pool would run before it hands out a connection.
func accept(ctx context.Context, cfg *pgxpool.Config, conn *pgx.Conn) (bool, error) {
	if cfg.PrepareConn != nil {
		return cfg.PrepareConn(ctx, conn)
	}
	before := cfg.BeforeAcquire //nolint:staticcheck // the pool still honours it
	return before == nil || before(ctx, conn), nil
}

// closeConn closes a connection that the pool does not own.
//
//nolint:contextcheck,nolintlint // it has its own time limit; the directive applies to its callers
func closeConn(cfg *pgxpool.Config, conn *pgx.Conn) {
	if cfg.BeforeClose != nil {
		cfg.BeforeClose(conn)
	}
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout) //nolint:forbidigo // the caller's may have ended
	defer cancel()
	_ = conn.Close(ctx) // the socket is closed in any case
}

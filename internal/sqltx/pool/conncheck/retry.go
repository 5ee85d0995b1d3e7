package conncheck

import (
	"context"
	"database/sql"
	"errors"
	"time"
)

const pingIdleTimeout = 5 * time.Second

// Idler is a pool whose idle connections can be checked.
type Idler interface {
	// HasIdle reports whether the next statement may get an idle connection.
	HasIdle() bool
	// PingIdle discards the idle connections that do not answer.
	PingIdle(ctx context.Context)
}

// Retry runs f, which must be safe to repeat. If f fails, it may have got an idle connection that
// an outage has cut, so Retry removes all such connections from the pool and runs f once more.
// Drivers have no common error for that case.
func Retry(ctx context.Context, pool Idler, f func() error) error {
	reuses := pool.HasIdle()
	err := f()
	if err == nil || !reuses || ctx.Err() != nil || errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	pinging, cancel := context.WithTimeout(ctx, pingIdleTimeout)
	defer cancel()
	pool.PingIdle(pinging)
	return f()
}

// SQL is the Idler of database/sql. DB is nil for a pool that a wrapper hides.
type SQL struct{ DB *sql.DB }

// HasIdle implements Idler.
func (p SQL) HasIdle() bool { return p.DB == nil || p.DB.Stats().Idle > 0 }

// PingIdle implements Idler. It keeps the connections until the end, because the pool would hand out
// the same one again.
func (p SQL) PingIdle(ctx context.Context) {
	if p.DB == nil {
		return
	}
	var taken []*sql.Conn
	for n := p.DB.Stats().Idle; n > 0 && p.HasIdle(); n-- {
		conn, err := p.DB.Conn(ctx)
		if err != nil {
			break
		}
		_ = conn.PingContext(ctx) // a failure makes the pool discard it
		taken = append(taken, conn)
	}
	for _, conn := range taken {
		_ = conn.Close() // it only gives the connection back
	}
}

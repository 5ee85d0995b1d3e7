package torture

import (
	"context"
	"database/sql"
	"strings"
	"sync"
	"time"
)

// freePool tells a process that fullPool is over.
const freePool = "free pool"

func hasSQLServer(pair string) bool {
	return !strings.HasPrefix(pair, "sqlite+") && !strings.HasPrefix(pair, "mongodb+")
}

// crowd is a burst of requests, which keep the connections of a pool from the bus.
type crowd struct {
	cancel   context.CancelFunc // nil while there is none
	requests sync.WaitGroup
}

func (c *crowd) arrive(ctx context.Context, s shop) {
	pool, err := sqlOf(s).DB()
	if err != nil || c.cancel != nil {
		return
	}
	ctx, c.cancel = context.WithCancel(ctx)
	for range 4 * conns {
		c.requests.Go(func() {
			for ctx.Err() == nil {
				conn, err := pool.Conn(ctx)
				select {
				case <-time.After(lease / 2):
				case <-ctx.Done():
				}
				if err == nil {
					_ = conn.Close() // it only gives the connection back
				}
			}
		})
	}
}

func (c *crowd) leave() {
	if c.cancel != nil {
		c.cancel()
		c.requests.Wait()
		c.cancel = nil
	}
}

// beginBackup takes a snapshot, unless there is one, and keeps it until the test ends or the server restarts.
func (a *arena) beginBackup() {
	if a.backup != nil && a.backup.Exec("SELECT 1").Error == nil {
		return
	}
	tx := sqlOf(a.shop).Begin(&sql.TxOptions{Isolation: sql.LevelRepeatableRead, ReadOnly: true})
	a.bad(tx.Exec("SELECT count(*) FROM cap_received").Error)
	a.t.Cleanup(func() { tx.Rollback() })
	a.backup = tx
	a.counted(oldSnapshot)
}

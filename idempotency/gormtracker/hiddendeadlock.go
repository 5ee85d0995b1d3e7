package gormtracker

import (
	"context"
	"database/sql"
	"fmt"

	"gorm.io/gorm"

	"github.com/capbus/gocap/internal/sqltx/database/mysqltx"
	"github.com/capbus/gocap/internal/sqltx/tx/ctxtx"
	"github.com/capbus/gocap/internal/sqltx/tx/loan"
)

// server is what the tracker knows of deadlocks that a trigger or routine of MariaDB can hide.
type server struct {
	missesRollbacks bool
	codeThatHides   string // its name, or "" if the user can read none
}

// inspectServer asks only once.
func (t *Tracker) inspectServer(ctx context.Context) (found server, err error) {
	if known := t.found.server.Load(); known != nil {
		return *known, nil
	}
	if t.db.Name() == "mysql" && !ctxtx.FollowsContext(loan.PlainPool(t.db)) {
		if found.missesRollbacks, err = t.missesRollbacks(ctx); err != nil {
			return found, err
		}
	}
	if found.missesRollbacks {
		return t.audit(ctx, t.pool)
	}
	t.found.server.Store(&found)
	return found, nil
}

// audit is for a server that misses rollbacks.
func (t *Tracker) audit(ctx context.Context, on mysqltx.Querier) (server, error) {
	code, err := mysqltx.FindCodeThatHides(ctx, on)
	found := server{missesRollbacks: true, codeThatHides: code}
	if err == nil {
		t.found.server.Store(&found)
	}
	return found, err
}

// checkCallersTx refuses a transaction that the application has begun on the plain pool.
func (t *Tracker) checkCallersTx(ctx context.Context, tx *gorm.DB, c gorm.ConnPool) error {
	if known := t.found.server.Load(); known == nil || known.codeThatHides == "" {
		return nil
	}
	_, plain := c.(*sql.Tx)
	if pool, _ := tx.DB(); !plain || ctxtx.FollowsContext(pool) {
		return nil
	}
	found, err := t.audit(ctx, c) // the code may have been corrected
	if err != nil || found.codeThatHides == "" {
		return err
	}
	return fmt.Errorf("a DO statement in %s can hide a deadlock, after which MariaDB commits writes without their key in a transaction that the "+
		"application has begun on its own pool; write SET @result = f() instead of DO f(), or begin it with Bus.JoinTx or on ContextDB", found.codeThatHides)
}

// missesRollbacks reports whether the server can end a transaction without an error, on a pool that does not watch for that.
func (t *Tracker) missesRollbacks(ctx context.Context) (mariaDB bool, err error) {
	if pool, hidden := t.db.DB(); hidden == nil {
		if watched, err := isWatched(ctx, pool); err != nil || watched {
			return false, err
		}
	}
	err = t.found.prober.LearnServer(ctx, t.pool)
	return t.found.prober.IsMariaDB(), err
}

// isWatched reports whether the pool is from mysql.Open.
func isWatched(ctx context.Context, pool *sql.DB) (watched bool, err error) {
	conn, err := pool.Conn(ctx)
	if err != nil {
		return false, err
	}
	defer conn.Close() //nolint:errcheck // it only returns the connection
	err = conn.Raw(func(raw any) error {
		_, watched = raw.(mysqltx.Watched)
		return nil
	})
	return watched, err
}

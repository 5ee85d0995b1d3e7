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

// begin begins a transaction of the tracker's own. The caller passes the result of its end to ended.
func (t *Tracker) begin(ctx context.Context) (_ *gorm.DB, ended func(error), err error) {
	ctx = ctxtx.Without(ctx) // on ContextDB, a savepoint would lose the key
	l, err := t.borrowWithoutAutocommit(ctx)
	if err != nil {
		return nil, nil, err
	}
	return l.Begin(ctx, t.db.Session(&gorm.Session{NewDB: true, Context: ctx}))
}

// borrowWithoutAutocommit returns nil unless the pool is the application's own on MariaDB. There, the function's
// writes after a hidden deadlock would commit without the key, and a retry would repeat them.
func (t *Tracker) borrowWithoutAutocommit(ctx context.Context) (l *loan.Loan, err error) {
	pool := loan.PlainPool(t.db)
	if t.db.Name() != "mysql" || ctxtx.FollowsContext(pool) {
		return l, nil
	}
	if err := t.inspectServer(ctx); err != nil || pool == nil || !*t.found.missesRollbacks.Load() {
		return l, err
	}
	if l, err = loan.Borrow(ctx, pool); err != nil {
		return nil, err
	}
	return l, l.TurnOffAutocommit(ctx)
}

// inspectServer sets found.missesRollbacks once. It refuses a wrapper, which allows no loan, beside code that can hide a deadlock.
func (t *Tracker) inspectServer(ctx context.Context) error {
	if t.found.missesRollbacks.Load() != nil {
		return nil
	}
	misses, err := t.missesRollbacks(ctx)
	if err != nil {
		return err
	}
	if misses && loan.PlainPool(t.db) == nil {
		code, err := mysqltx.FindCodeThatHides(ctx, t.pool)
		if err != nil {
			return err
		}
		if code.Name != "" {
			return fmt.Errorf("a DO statement in %s can hide a deadlock, after which MariaDB commits writes without their key behind a plugin "+
				"or wrapper that replaces gorm's pool; write SET @result = f() instead of DO f(), or give the tracker the plain pool", code.Name)
		}
	}
	t.found.missesRollbacks.Store(&misses)
	return nil
}

// missesRollbacks reports whether the server can end a transaction without an error, on a pool that does not watch for that.
func (t *Tracker) missesRollbacks(ctx context.Context) (mariaDB bool, err error) {
	if pool, hidden := t.db.DB(); hidden == nil {
		if watched, err := isWatched(ctx, pool); err != nil || watched {
			return false, err
		}
	}
	err = t.pool.QueryRowContext(ctx, "SELECT 0 /*M! + 1 */ LIMIT 1").Scan(&mariaDB) // only MariaDB executes that comment
	return mariaDB, err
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

package gormtracker

import (
	"context"

	"gorm.io/gorm"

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
func (t *Tracker) borrowWithoutAutocommit(ctx context.Context) (none *loan.Loan, err error) {
	server, err := t.inspectServer(ctx)
	if err != nil || !server.missesRollbacks {
		return none, err
	}
	pool := loan.PlainPool(t.db)
	if pool == nil {
		return none, t.refuseCodeThatHides(ctx, t.pool, "behind a plugin or wrapper that replaces gorm's pool", "give the tracker the plain pool")
	}
	return loan.WithoutAutocommit(ctx, pool, nil)
}

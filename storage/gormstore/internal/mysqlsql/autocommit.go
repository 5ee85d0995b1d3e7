package mysqlsql

import (
	"context"
	"database/sql"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

var _ dialect.TxProber = (*mysql)(nil)

// poolAutocommit is the setting of one pool's sessions.
type poolAutocommit struct {
	pool *sql.DB
	on   bool
}

// UsePools implements dialect.TxProber.
func (d *mysql) UsePools(own *sql.DB, poolOf func(storage.Execer) *sql.DB) {
	d.pool = own
	d.poolOf = poolOf
}

// hasAutocommit remembers the setting of the store's pool and of the pool that it has last asked. It asks each time
// if a wrapper hides the pool. The answer is an overflow, because tx may be unable to return rows.
func (d *mysql) hasAutocommit(ctx context.Context, tx storage.Execer) (bool, error) {
	pool := d.poolOf(tx)
	if s := d.server.Load(); s != nil && pool != nil && pool == d.pool {
		return s.autocommit, nil
	}
	if last := d.autocommit.Load(); last != nil && last.pool == pool {
		return last.on, nil
	}
	_, err := tx.ExecContext(ctx, "SELECT ~0 + (@@autocommit = 0)")
	if number, _, _ := mysqlError(err); err != nil && number != mysqlOutOfRange {
		return false, err
	}
	on := err == nil
	if pool != nil {
		d.autocommit.Store(&poolAutocommit{pool, on})
	}
	return on, nil
}

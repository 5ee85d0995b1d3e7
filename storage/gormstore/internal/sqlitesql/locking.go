package sqlitesql

import (
	"context"
	"database/sql"
	"errors"
)

const lockingRisk = `the application's SQLite transactions can fail with "database is locked", because the bus writes beside them; ` +
	`open the pool with the DSN file:app.db?_txlock=immediate&_pragma=busy_timeout(10000)&_pragma=journal_mode(WAL) ` +
	`(with mattn/go-sqlite3, file:app.db?_txlock=immediate&_busy_timeout=10000&_journal_mode=WAL&_synchronous=FULL), or use sqlite.Open`

// inspectLocking notes whether the transactions of a writable connection fail instead of waiting for
// another writer. No pragma shows whether the driver begins them with the write lock, but under
// query_only such a BEGIN fails, without locking anything.
func (d *sqlite) inspectLocking(ctx context.Context, c *sql.Conn, busyTimeout int) error {
	if d.lockingKnown.Swap(true) { // the pragma expires the connection's prepared statements
		return nil
	}
	if _, err := c.ExecContext(ctx, `PRAGMA query_only = 1`); err != nil {
		return err
	}
	tx, refusal := c.BeginTx(ctx, nil)
	d.failsWhenLocked.Store(refusal == nil || busyTimeout == 0)
	var rollback error
	if refusal == nil {
		rollback = tx.Rollback()
	}
	_, restore := c.ExecContext(ctx, `PRAGMA query_only = 0`)
	return errors.Join(rollback, restore)
}

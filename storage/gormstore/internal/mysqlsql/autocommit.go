package mysqlsql

import (
	"context"
	"database/sql"

	"github.com/capbus/gocap/internal/sqltx/database/mysqltx"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

var _ dialect.TxProber = (*mysql)(nil)

// UnwrapWith implements dialect.TxProber.
func (d *mysql) UnwrapWith(unwrap func(storage.Execer) *sql.Tx) { d.unwrap = unwrap }

// reportsAutocommit costs no round trip. It returns false if the setting is off or unknown.
func (d *mysql) reportsAutocommit(ctx context.Context, tx storage.Execer) bool {
	std := d.unwrap(tx)
	return std != nil && mysqltx.TxReportsAutocommit(ctx, std)
}

// hasAutocommit remembers nothing, because a session can change the setting at any time.
func (d *mysql) hasAutocommit(ctx context.Context, tx storage.Execer) (bool, error) {
	if d.reportsAutocommit(ctx, tx) {
		return true, nil
	}
	off, err := holds(ctx, tx, "@@autocommit = 0")
	return !off, err
}

// checkWithoutAutocommit does the work of inTransaction in a MariaDB session without autocommit, where the
// insert would itself begin a transaction. Such a session may continue after its own COMMIT, so the check fails
// only after an error. It skips a transaction without a *sql.Tx, which may not have sent BEGIN.
func (d *mysql) checkWithoutAutocommit(ctx context.Context, tx storage.Execer) error {
	if d.unwrap(tx) == nil || d.reportsAutocommit(ctx, tx) {
		return nil
	}
	return endedIf(ctx, tx, "@@in_transaction = 0 AND @@error_count > 0")
}

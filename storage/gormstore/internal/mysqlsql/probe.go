package mysqlsql

import (
	"context"
	"fmt"

	"github.com/capbus/gocap/internal/sqltx/mysqltx"
	"github.com/capbus/gocap/storage"
)

var errEndedByServer = fmt.Errorf("%w: the server has ended it, for a deadlock perhaps", storage.ErrTxDone)

// ProbeTx implements dialect.TxProber. Outside a transaction, the server forgets a savepoint at once.
func (d *mysql) ProbeTx(ctx context.Context, tx storage.Execer) error {
	autocommit, err := d.hasAutocommit(ctx, tx)
	if err != nil {
		return err
	}
	if !autocommit {
		return probeWithoutAutocommit(ctx, tx)
	}
	if _, err := tx.ExecContext(ctx, mysqltx.Probe); err != nil {
		return err
	}
	_, err = tx.ExecContext(ctx, mysqltx.CheckProbe)
	if number, _, _ := mysqlError(err); number == mysqlNoSavepoint {
		return errEndedByServer
	}
	return err
}

// hasAutocommit asks once if the settings are not loaded. The answer is an overflow, because tx may be unable to return rows.
func (d *mysql) hasAutocommit(ctx context.Context, tx storage.Execer) (bool, error) {
	if d.autocommit.Load() == nil {
		_, err := tx.ExecContext(ctx, "SELECT ~0 + (@@autocommit = 0)")
		if number, _, _ := mysqlError(err); err != nil && number != mysqlOutOfRange {
			return false, err
		}
		d.autocommit.Store(new(err == nil))
	}
	return *d.autocommit.Load(), nil
}

// probeWithoutAutocommit is for a program that only publishes, in sessions that always keep a savepoint. The server
// refuses this statement in a transaction. It is no general probe, because proxies answer it themselves.
func probeWithoutAutocommit(ctx context.Context, tx storage.Execer) error {
	_, err := tx.ExecContext(ctx, "SET TRANSACTION READ WRITE")
	if err == nil {
		return errEndedByServer
	}
	if number, _, _ := mysqlError(err); number == mysqlInTransaction {
		return nil
	}
	return err
}

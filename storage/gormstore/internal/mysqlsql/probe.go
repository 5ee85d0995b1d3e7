package mysqlsql

import (
	"context"
	"fmt"

	"github.com/capbus/gocap/internal/sqltx/mysqltx"
	"github.com/capbus/gocap/storage"
)

var errEndedByServer = fmt.Errorf("%w: the server has ended it, for a deadlock perhaps", storage.ErrTxDone)

// ProbeTx implements dialect.TxProber. Outside a transaction, a session with autocommit forgets a savepoint at once.
func (d *mysql) ProbeTx(ctx context.Context, tx storage.Execer) error {
	autocommit, err := d.hasAutocommit(ctx, tx)
	if err != nil {
		return err
	}
	if !autocommit {
		return probeWithoutSavepoint(ctx, tx)
	}
	if _, err = tx.ExecContext(ctx, mysqltx.Probe); err == nil {
		_, err = tx.ExecContext(ctx, mysqltx.CheckProbe)
	}
	switch number, _, _ := mysqlError(err); number {
	case mysqlCannotPrepare: // a wrapper prepares every statement
		return probeWithoutSavepoint(ctx, tx)
	case mysqlNoSavepoint: // another goroutine may have released it
		if probeWithoutSavepoint(ctx, tx) != nil {
			return errEndedByServer
		}
		return nil
	}
	return err
}

// probeWithoutSavepoint sends a statement that the server refuses in a transaction. It is only a fallback,
// because proxies answer it themselves, and every transaction then seems to have ended.
func probeWithoutSavepoint(ctx context.Context, tx storage.Execer) error {
	_, err := tx.ExecContext(ctx, "SET TRANSACTION READ WRITE")
	if err == nil {
		return errEndedByServer
	}
	if number, _, _ := mysqlError(err); number == mysqlInTransaction {
		return nil
	}
	return err
}

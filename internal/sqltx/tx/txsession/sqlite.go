package txsession

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/capbus/gocap/internal/sqltx/database/dberror"
	"github.com/capbus/gocap/internal/sqltx/database/sqlkind"
	"github.com/capbus/gocap/storage"
)

// sqliteProbe is the statement of Check. It reaches a session if the application publishes in a wrapper of its transaction.
const sqliteProbe = `BEGIN DEFERRED`

// SQLite has the Rules of SQLite, with any driver.
type SQLite struct{}

// Effect implements Rules. It must notice a rollback by the database, after which each statement would commit by itself.
func (r SQLite) Effect(ctx context.Context, conn storage.Execer, _ error) Effect {
	if state := r.Check(ctx, conn); errors.Is(state, storage.ErrTxDone) || errors.Is(state, sql.ErrTxDone) {
		return Ended
	}
	return Unharmed
}

// Check fails if the database has ended the transaction. It runs BEGIN, which fails harmlessly inside one. DEFERRED
// makes that a syntax error on MySQL, where a plain BEGIN would commit a transaction passed by mistake.
func (SQLite) Check(ctx context.Context, conn storage.Execer) error {
	const genericError = 1
	_, err := conn.ExecContext(ctx, sqliteProbe)
	if err == nil {
		_, err = conn.ExecContext(ctx, `ROLLBACK`)
		return errors.Join(fmt.Errorf("%w: the database has rolled it back", storage.ErrTxDone), err)
	}
	if code, answered := dberror.SQLite(err); errors.Is(err, sql.ErrTxDone) || answered && code != genericError {
		return err
	}
	return nil
}

// Isolation implements Rules.
func (SQLite) Isolation(context.Context, storage.Execer) (sql.IsolationLevel, error) {
	return sql.LevelLinearizable, nil
}

// Syntax implements Rules.
func (SQLite) Syntax() sqlkind.Syntax { return sqlkind.SQLite }

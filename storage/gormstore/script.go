package gormstore

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"reflect"
	"strings"

	"github.com/capbus/gocap/internal/sqltx/database/dberror"
	"github.com/capbus/gocap/internal/sqltx/database/mysqltx"
	"github.com/capbus/gocap/internal/sqltx/tx/commitguard"
	"github.com/capbus/gocap/internal/sqltx/tx/loan"
	"github.com/capbus/gocap/internal/sqltx/tx/txsession"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
	"github.com/capbus/gocap/storage/internal/txend"
)

// On the application's own pool, statements begin and end a transaction wherever that saves round trips.
// The pools of the Open functions have their own ways to do so.

// scriptedTx is such a transaction. It tells the writers of Bind about its end.
type scriptedTx struct {
	*loan.ConnTx
	*txend.Notifier
}

var _ storage.EndNotifier = (*scriptedTx)(nil)

// script returns false if the driver should begin the transaction.
func (s *Store) script(ctx context.Context, level sql.IsolationLevel) (_ loan.Script, ok bool) {
	isolation := ""
	switch {
	case s.opened.SharesConnections, s.db.DefaultTransactionTimeout > 0:
		return loan.Script{}, false
	case s.CanIsolate(level):
		isolation = " ISOLATION LEVEL " + strings.ToUpper(level.String())
	case level != sql.LevelDefault:
		return loan.Script{}, false
	}
	if s.caps.ErrorAbortsTx {
		return loan.Script{
			Begin: "BEGIN" + isolation, Ahead: txsession.FirstSavepoint(ctx), Fits: isPlainPostgres,
			Commit: "SELECT 1; COMMIT", // COMMIT alone would roll an aborted transaction back without an error
		}, commitguard.IsForHandler(ctx)
	}
	return loan.Script{
		Begin:  "BEGIN NOT ATOMIC SET TRANSACTION" + isolation + "; START TRANSACTION; END",
		Commit: "COMMIT", Fits: isPlainMySQL,
	}, s.isMariaDB() && !s.refusesScript.Load()
}

// beginScripted begins a transaction with the statements of a script. If a proxy does not understand MariaDB's script, it
// leaves the transaction to the driver.
func (s *Store) beginScripted(ctx context.Context, pool *sql.DB, first *loan.Loan, script loan.Script) (*loan.ConnTx, *loan.Loan, error) {
	tx, unused, err := loan.BeginConnTx(ctx, pool, first, script)
	if !s.isMariaDB() {
		return tx, unused, err
	}
	unconfirmed := tx != nil && !s.prober.ReportsOpen(ctx, tx)
	if !unconfirmed && !mysqltx.RefusesSyntax(err) {
		return tx, unused, err
	}
	if tx != nil {
		tx.Discard() // such a proxy might answer ROLLBACK by itself
	}
	if err := ctx.Err(); err != nil {
		return nil, nil, err
	}
	s.refusesScript.Store(true)
	return nil, nil, nil
}

func isPlainPostgres(conn driver.Conn) bool {
	return packageOf(conn) == "github.com/jackc/pgx/v5/stdlib" || packageOf(conn) == "github.com/lib/pq"
}

func isPlainMySQL(conn driver.Conn) bool {
	return packageOf(conn) == "github.com/go-sql-driver/mysql" && mysqltx.ConnReportsAutocommit(conn)
}

func packageOf(conn driver.Conn) string {
	return reflect.Indirect(reflect.ValueOf(conn)).Type().PkgPath()
}

// joinSuccess sends the success in one text with COMMIT, which the server skips after an error.
func (t *inboxTx) joinSuccess(tx *scriptedTx) deferrer {
	return func(query string, _ []any, explain func(error) error) error {
		tx.CommitWith(query + "; COMMIT")
		t.explain = explain
		return nil
	}
}

// noteFailedScript gets the error of a scripted commit, and records it if COMMIT cannot have run.
func (t *inboxTx) noteFailedScript(err error) {
	const aborted = "25P02"
	d, ok := t.s.d.(dialect.RowCounter)
	if ok && (d.IsWrongRowCount(err) || t.s.d.IsDenied(err) || t.s.d.IsMissingTable(err) || dberror.Postgres(err) == aborted) {
		t.success.Fail(err)
	}
}

package mysqltx

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"reflect"
	"sync/atomic"

	"github.com/capbus/gocap/internal/sqltx/database/dberror"
)

// ErrEndedByServer means that a check has found no transaction, although the application has not ended it.
var ErrEndedByServer = errors.New("the server has ended it, for a deadlock perhaps")

// Execer is a pool, a connection or a transaction.
type Execer interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
}

// Prober finds out whether a transaction is still open. It belongs to one server, and the zero value is ready.
type Prober struct {
	// Unwrap, if set before the first call, finds the *sql.Tx in a wrapper. It returns nil if there is none.
	Unwrap func(Execer) *sql.Tx

	mariaDB atomic.Pointer[bool] // nil until it is known
}

// LearnServer finds out what IsMariaDB reports, unless that is known. tx may also be a pool.
func (p *Prober) LearnServer(ctx context.Context, tx Execer) error {
	if p.mariaDB.Load() != nil {
		return nil
	}
	_, err := tx.ExecContext(ctx, "DO @@in_transaction")
	if err != nil && numberOf(err) != unknownVariable {
		return err
	}
	p.SetServer(err == nil)
	return nil
}

// SetServer replaces LearnServer.
func (p *Prober) SetServer(mariaDB bool) { p.mariaDB.Store(&mariaDB) }

// KnowsServer reports whether LearnServer has succeeded.
func (p *Prober) KnowsServer() bool { return p.mariaDB.Load() != nil }

// IsMariaDB is false until the server is known. MariaDB has the variable in_transaction. It can also roll a transaction
// back during a statement that succeeds, because a DO statement in a trigger or function turns a deadlock into a warning.
func (p *Prober) IsMariaDB() bool {
	mariaDB := p.mariaDB.Load()
	return mariaDB != nil && *mariaDB
}

// Probe fails if the server has ended the transaction. Outside one, a session with autocommit forgets a savepoint at once.
func (p *Prober) Probe(ctx context.Context, tx Execer) error {
	_, err := tx.ExecContext(ctx, Probe)
	if err == nil {
		_, err = tx.ExecContext(ctx, CheckProbe)
	}
	switch numberOf(err) {
	case cannotPrepare: // a wrapper prepares every statement
		return p.probeWithoutSavepoint(ctx, tx)
	case noSavepoint: // another goroutine may have released it
		if p.probeWithoutSavepoint(ctx, tx) != nil {
			return ErrEndedByServer
		}
		return nil
	}
	// The setting is read last, because the reply to a failed procedure does not report that it has changed.
	if err != nil || p.ReportsAutocommit(ctx, tx) {
		return err
	}
	if off, err := holds(ctx, tx, "@@autocommit = 0"); err != nil || !off {
		return err
	}
	return p.probeWithoutSavepoint(ctx, tx)
}

// probeWithoutSavepoint sends MySQL a statement that it refuses in a transaction. It is only a fallback,
// because proxies answer that statement themselves, and every transaction then seems to have ended.
func (p *Prober) probeWithoutSavepoint(ctx context.Context, tx Execer) error {
	if p.IsMariaDB() {
		return endedIf(ctx, tx, "@@in_transaction = 0")
	}
	_, err := tx.ExecContext(ctx, "SET TRANSACTION READ WRITE")
	if err == nil {
		return ErrEndedByServer
	}
	if numberOf(err) == inTransaction {
		return nil
	}
	return err
}

// CheckWithoutAutocommit is for a MariaDB session without autocommit, where an insert would itself begin a
// transaction. Such a session may continue after its own COMMIT, so the check fails only after an error.
// It skips a transaction without a *sql.Tx, which may not have sent BEGIN.
func (p *Prober) CheckWithoutAutocommit(ctx context.Context, tx Execer) error {
	if p.unwrap(tx) == nil || p.ReportsAutocommit(ctx, tx) {
		return nil
	}
	return endedIf(ctx, tx, "@@in_transaction = 0 AND @@error_count > 0")
}

func endedIf(ctx context.Context, tx Execer, condition string) error {
	ended, err := holds(ctx, tx, condition)
	if ended {
		return ErrEndedByServer
	}
	return err
}

// holds evaluates a condition in the session of tx. The answer is an overflow, because tx may be unable to
// return rows. The LIMIT overrides the session's sql_select_limit.
func holds(ctx context.Context, tx Execer, condition string) (bool, error) {
	_, err := tx.ExecContext(ctx, "SELECT ~0 + ("+condition+") LIMIT 1")
	if numberOf(err) == outOfRange {
		return true, nil
	}
	return false, err
}

// IsOpen reports whether MariaDB had a transaction after the last successful statement of tx. It asks the server
// unless the driver's status shows one, because a proxy may not pass that on. The question is no SELECT, which
// would reset the application's FOUND_ROWS().
func (p *Prober) IsOpen(ctx context.Context, tx Execer) (bool, error) {
	if p.ReportsOpen(ctx, tx) {
		return true, nil
	}
	_, err := tx.ExecContext(ctx, "IF @@in_transaction = 0 THEN SIGNAL SQLSTATE '45000'; END IF")
	if numberOf(err) == signalled {
		return false, nil
	}
	return true, err
}

// ReportsOpen reports whether the driver's status shows a transaction. It takes no round trip.
func (p *Prober) ReportsOpen(ctx context.Context, tx Execer) bool {
	return p.status(context.WithoutCancel(ctx), tx)&statusInTx != 0
}

// ReportsAutocommit reports whether the driver's status shows that autocommit is on. It takes no round trip.
func (p *Prober) ReportsAutocommit(ctx context.Context, tx Execer) bool {
	return p.status(ctx, tx)&statusAutocommit != 0
}

// connTx is a transaction that gives access to its connection, as that of package loan does.
type connTx interface{ WithDriver(f func(driver.Conn)) }

// status returns 0 if a wrapper hides the connection.
func (p *Prober) status(ctx context.Context, tx Execer) (status uint64) {
	if onConn, ok := tx.(connTx); ok {
		onConn.WithDriver(func(conn driver.Conn) { status = statusOf(reflect.ValueOf(conn)) })
	} else if std := p.unwrap(tx); std != nil {
		status = statusOfTx(ctx, std)
	}
	return status
}

func (p *Prober) unwrap(tx Execer) *sql.Tx {
	if p.Unwrap != nil {
		return p.Unwrap(tx)
	}
	std, _ := tx.(*sql.Tx)
	return std
}

func numberOf(err error) uint64 {
	number, _, _ := dberror.MySQL(err)
	return number
}

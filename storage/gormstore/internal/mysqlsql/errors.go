package mysqlsql

import (
	"errors"
	"fmt"
	"strings"

	"github.com/capbus/gocap/internal/sqltx/database/dberror"
	"github.com/capbus/gocap/internal/sqltx/database/mysqltx"
)

// Errors of the server,
// https://dev.mysql.com/doc/mysql-errors/8.0/en/server-error-reference.html.
const (
	mysqlChangedSince      = 1020 // of snapshot isolation: the transaction is rolled back
	mysqlDatabaseDenied    = 1044
	mysqlColumnThere       = 1060
	mysqlKeyThere          = 1061
	mysqlDuplicate         = 1062
	mysqlNotThere          = 1091 // the column or key that is to be dropped
	mysqlTableDenied       = 1142
	mysqlColumnDenied      = 1143
	mysqlNoTable           = 1146
	mysqlLockWait          = 1205 // only the statement is rolled back, unless innodb_rollback_on_timeout
	mysqlLocksFull         = 1206 // the transaction is rolled back
	mysqlDeadlock          = 1213 // the transaction is rolled back
	mysqlReadOnly          = 1290
	mysqlNoSavepoint       = 1305
	mysqlDuplicateNamed    = 1586
	mysqlXATimeout         = 1613
	mysqlXADeadlock        = 1614
	mysqlOutOfRange        = 1690
	mysqlReadOnlyTx        = 1792
	mysqlRolledBackInGroup = 3101 // by another member of a replication group
	mysqlRollbackOnly      = 4060 // MariaDB has hidden a deadlock earlier in the statement
)

func (d *mysql) IsTransient(err error) bool {
	switch number, _, _ := dberror.MySQL(err); number {
	case mysqlChangedSince, mysqlLockWait, mysqlLocksFull, mysqlDeadlock, mysqlXATimeout, mysqlXADeadlock, mysqlRolledBackInGroup, mysqlRollbackOnly:
		return true
	}
	return false
}

func (d *mysql) IsConflict(err error) bool { return mysqltx.IsConflict(err) }

// lengthError reports a value that is too long. A lax sql_mode would truncate it,
// making different messages look like duplicates.
type lengthError struct {
	column       string
	bytes, limit int
}

func (e *lengthError) Error() string {
	return fmt.Sprintf("%s has %d bytes, at most %d fit", e.column, e.bytes, e.limit)
}

// IsBadData matches SQLSTATE classes 22 and 23, and the data errors that have the general
// state HY000: a wrong encoding, and on MySQL a violated CHECK constraint.
func (d *mysql) IsBadData(err error) bool {
	if e := (*lengthError)(nil); errors.As(err, &e) {
		return true
	}
	const wrongEncoding, wrongValue, checkViolated = 1300, 1366, 3819
	number, state, ok := dberror.MySQL(err)
	return ok && (strings.HasPrefix(state, "22") || strings.HasPrefix(state, "23") ||
		number == wrongEncoding || number == wrongValue || number == checkViolated)
}

// IsDuplicate: a statement that fails for it is undone alone.
func (d *mysql) IsDuplicate(err error) bool {
	number, _, _ := dberror.MySQL(err)
	if number != mysqlDuplicate && number != mysqlDuplicateNamed {
		return false
	}
	// Only the text names the key. MySQL puts the table before it, MariaDB does not.
	return strings.Contains(err.Error(), "'by_id'") || strings.Contains(err.Error(), ".by_id'")
}

func (d *mysql) IsServerError(err error) bool {
	_, _, ok := dberror.MySQL(err)
	return ok
}

// IsTxEnded: mysqlOutOfRange is what inTransaction makes of it.
func (d *mysql) IsTxEnded(err error) bool {
	switch number, _, _ := dberror.MySQL(err); number {
	case mysqlChangedSince, mysqlLocksFull, mysqlDeadlock, mysqlNoSavepoint, mysqlOutOfRange, mysqlXATimeout, mysqlXADeadlock,
		mysqlRolledBackInGroup:
		return true
	}
	return false
}

func (d *mysql) IsMissingTable(err error) bool {
	number, _, _ := dberror.MySQL(err)
	return number == mysqlNoTable
}

func (d *mysql) IsDenied(err error) bool {
	number, _, _ := dberror.MySQL(err)
	return number == mysqlTableDenied || number == mysqlDatabaseDenied || number == mysqlReadOnly || number == mysqlReadOnlyTx
}
